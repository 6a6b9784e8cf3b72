package skiff

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/base/backlog"
	"github.com/skiffdb/skiff/internal/base/dedup"
	"github.com/skiffdb/skiff/internal/base/duration"
	"github.com/skiffdb/skiff/internal/client"
	"github.com/skiffdb/skiff/internal/kv/feed"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/reopen"
	"github.com/skiffdb/skiff/internal/kv/txn"
	"github.com/skiffdb/skiff/internal/node/database"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// Commit is one event of a [DB.Watch]. It is one of these:
//   - The changes that one log entry made to the watched keys.
//   - A progress notification, which has no changes. It confirms that the watch has returned all
//     changes up to Version.
//   - A chunk of a snapshot of the watched keys; see Copy.
type Commit struct {
	// Version is the index of the log entry, which is the new version of all changed keys; see
	// [IfVersion].
	Version uint64
	// Changes are in the order in which they were applied. A progress notification has no changes.
	Changes []Change
	// Time is when the entry was written, by the cluster's clock. It is zero in a progress
	// notification.
	Time time.Time
	// Cursor resumes the watch after this commit; see [After]. It is empty during the initial
	// snapshot of [WithState].
	Cursor Cursor

	// Copy is set if the changes are a chunk of the initial snapshot that [WithState] requests. All
	// chunks have the same Version. If Version changes, the snapshot has restarted with an empty
	// chunk, and the caller must discard the earlier chunks. The next progress notification marks
	// the end of the snapshot. [WithResync] uses Copy slightly differently; see there.
	Copy bool
	// Covers is set in the snapshot chunks of [WithResync]. The chunk contains all existing keys in
	// this range.
	Covers *util.Range
	// Stale is set in a progress notification if the cluster may have newer changes: the node
	// cannot reach a leader, cannot catch up in time, or cannot fetch the next change from another
	// member. The watch resumes automatically.
	Stale bool
}

// Change is a write to one key.
type Change struct {
	Key, Value []byte
	Version    uint64 // the commit's Version; in a snapshot, the key's own version
	Deleted    bool
	Expired    bool   // with Deleted: the key's TTL or lease has ended, also by a revocation
	Expiry     Expiry // without Deleted: when the key expires

	// Previous and PreviousVersion are the key's value and version before the change. They are set
	// only with [WithPrevious]. PreviousVersion is 0 if the key did not exist. Previous can be nil
	// if one log entry overwrote more than 16 MiB of values.
	Previous        []byte
	PreviousVersion uint64
}

// ErrCursor means that a [Cursor] is malformed, or belongs to another cluster or to a history that
// this cluster does not have. Data received earlier may be wrong. Start over with [WithState], or
// use [WithResync].
var ErrCursor = feed.ErrUnknownVersion

// ErrCompacted means that no reachable member still has the changes after a [Cursor]. The message
// includes the oldest available version. Start over with [WithState], or use [WithResync].
// [Storage.TrailingLogs] sets how much history is retained.
var ErrCompacted = feed.ErrCompacted

// WatchOption is an option of [DB.Watch].
type WatchOption func(*watchOptions)

type watchOptions struct {
	ranges   []*util.Range
	cursor   Cursor        // resume after this commit; see After
	version  uint64        // without a cursor, start after this version; see AfterVersion
	snapshot bool          // start with a snapshot; see WithState
	resync   bool          // fill gaps in the history with a snapshot; see WithResync
	progress time.Duration // idle time before a progress notification
	previous bool          // include the previous values; see WithPrevious

	splitsChunks bool // set by Table.Watch; see resync.mayHaveLaterKeys
}

// After resumes a watch after the commit with cursor c. An empty cursor has no effect.
func After(c Cursor) WatchOption { return func(o *watchOptions) { o.cursor = c } }

// AfterVersion starts a watch after the version that a recent write has returned. Unlike a
// [Cursor], a version does not identify its cluster or its history, so do not store it for later. It
// has no effect if it is 0, or together with [After], [WithState] or [WithResync].
//
// To get a key and then watch it, use [WithState] instead. A get returns the version of the key's
// last write. For an old key, the watch would fail with [ErrCompacted]. For a missing key that
// version is 0, so the watch could miss its creation.
func AfterVersion(version uint64) WatchOption { return func(o *watchOptions) { o.version = version } }

// WithState starts a watch with an initial snapshot: a consistent copy of all watched keys, in
// chunks; see [Commit.Copy]. It has no effect if [After] sets a non-empty cursor.
//
// The caller's loop may take up to an hour for each chunk. Concurrent changes are buffered in this
// process, up to 64 MiB, and further changes are read from the Raft log later. If the loop is so
// slow that the log is truncated first, the watch fails with [ErrRejected].
func WithState() WatchOption { return func(o *watchOptions) { o.snapshot = true } }

// AndRange adds another key range to a watch. Each commit contains the changes in all ranges. A
// watch can have up to 64 ranges. Like [DB.Watch], AndRange does not copy the range.
//
// If ranges overlap, the snapshot of [WithState] has their common keys once for each range.
func AndRange(keys *util.Range) WatchOption {
	return func(o *watchOptions) { o.ranges = append(o.ranges, keys) }
}

// WithPrevious includes the previous value in each change. The cluster must retain previous values
// for all watched keys; see [Cluster.KeepPrevious]. Otherwise the watch fails with [ErrRejected].
// It fails with [ErrCompacted] for changes from before the retention was enabled.
func WithPrevious() WatchOption { return func(o *watchOptions) { o.previous = true } }

// KeepPrevious makes the cluster retain previous values from now on for keys with the given
// prefixes; see [WithPrevious]. Each call replaces the earlier prefixes, and a call without
// prefixes disables retention. Every write to these keys must then read the old value first. The
// most recent 64 MiB of previous values are retained. A call that changes the prefixes discards all
// of them, also those of prefixes that stay. Repeating the current prefixes, in any order, has no
// effect.
func (c Cluster) KeepPrevious(ctx context.Context, prefixes ...[]byte) error {
	if err := c.db.checkOpen(); err != nil {
		return err
	}

	prefixed := make([][]byte, len(prefixes))
	for i, p := range prefixes {
		prefixed[i] = c.db.space.Name(p)
	}

	call := protocol.Call[[]byte]{ID: dedup.NewID(prefixed...), Items: prefixed}
	_, err := requestKeepPrevious.send(ctx, c.db.backend, call)
	return c.db.wrap(ctx, "keep previous values", err)
}

// The minimum and the default interval of progress notifications; see [ProgressEvery].
const (
	minProgress     = 100 * time.Millisecond
	defaultProgress = 10 * time.Second
)

// ProgressEvery sets how long a watch may be idle before it returns a progress notification.
// Default 10 s, at least 100 ms. On a node with more than 5,000 watches, an interval of 10 s or
// more may be extended up to 30 s.
//
// A notification can wait behind a backlog, so its arrival does not prove that the watch is up to
// date. Unless it is stale, it covers all writes that were acknowledged before the watch returned
// the previous notification.
func ProgressEvery(d time.Duration) WatchOption { return func(o *watchOptions) { o.progress = d } }

// Watch returns the change feed of a key range, in log order; nil means all keys. Each [Commit]
// contains all changes that one log entry made in the range. Each commit is delivered whole and
// exactly once, even if nodes fail:
//
//	for commit, err := range db.Watch(ctx, util.BytesPrefix([]byte("flags/")), skiff.After(cursor)) {
//		if err != nil {
//			return err // the watch has stopped
//		}
//		for _, c := range commit.Changes {
//			fmt.Printf("%s is %s\n", c.Key, c.Value)
//		}
//		cursor = commit.Cursor
//	}
//
// Without [After], the watch starts when the loop does. Unless [WithState] or [WithResync] is set,
// the first commit is a progress notification with the starting version. The watch fails when ctx
// is done, the node stops, the caller loses its read permission, or the history was truncated
// ([ErrCompacted]). Once ctx is done, it delivers no further commit, even if some are buffered. A
// client that loses its node resumes on another node without an error. If every node refuses the
// client's credentials, the watch fails with [ErrDenied]. It waits a minute for unreachable nodes
// after the first refusal.
//
// The history is the Raft log. A slow watch never blocks writes; it catches up from the log. The
// read consistency of db has no effect.
//
// Watch does not copy the range. Each loop over the result reads it when the loop starts.
func (db *DB) Watch(ctx context.Context, keys *util.Range, options ...WatchOption) iter.Seq2[Commit, error] {
	o := watchOptions{ranges: []*util.Range{keys}, progress: defaultProgress}
	for _, option := range options {
		option(&o)
	}
	o.progress = min(max(o.progress, minProgress), duration.Never)

	return func(yield func(Commit, error) bool) {
		w := &watchLoop{db: db, callerCtx: ctx, options: o, yield: yield}
		for _, r := range o.ranges {
			w.ranges = append(w.ranges, *db.space.Range(r))
		}

		watchCtx, cancel := context.WithCancel(client.EndOnRefusal(ctx))
		defer cancel()
		defer context.AfterFunc(db.handle.ctx, cancel)() // closing the DB cancels the watch

		switch err := w.run(watchCtx); {
		case err == nil, errors.Is(err, errLoopExited):
		case hasExpired(ctx) && errors.Is(err, ErrNoLeader):
			yield(Commit{}, db.wrap(ctx, "watch", withCause(ErrNoLeader, contextError(ctx))))
		case ctx.Err() != nil:
			yield(Commit{}, db.wrap(ctx, "watch", contextError(ctx))) // drops the errors of earlier retries
		default:
			yield(Commit{}, db.wrap(ctx, "watch", cmp.Or(db.checkOpen(), err)))
		}
	}
}

// hasExpired reports whether a deadline has ended ctx. A cache passes on the deadline of its Open as
// the cause of a cancellation, because its watch outlives Open.
func hasExpired(ctx context.Context) bool {
	return ctx.Err() == context.DeadlineExceeded || context.Cause(ctx) == context.DeadlineExceeded
}

// errLoopExited means that the caller has broken out of its range loop.
var errLoopExited = errors.New("loop left")

// watchLoop is the state of one range loop over [DB.Watch].
type watchLoop struct {
	db           *DB
	callerCtx    context.Context
	options      watchOptions
	ranges       []util.Range // with the key space prefix
	yield        func(Commit, error) bool
	cursorPrefix string // the cluster ID and a colon
	cursorSuffix Cursor // identifies the ranges, with WithResync; see rangesSuffix
	latestTime   int64  // highest commit time so far, in Unix microseconds
}

// run delivers commits to the caller's loop until the watch fails or the loop exits. The options
// decide where it starts: with a snapshot, after a cursor, or at the current position.
func (w *watchLoop) run(ctx context.Context) (err error) {
	if err := w.db.checkOpen(); err != nil {
		return err
	}
	if err := protocol.CheckRanges(w.ranges); err != nil {
		return err
	}

	cluster, err := w.db.backend.ClusterID(ctx)
	if err != nil {
		return err
	}
	w.cursorPrefix = hex.EncodeToString(cluster[:]) + ":"

	if w.options.resync {
		return w.runWithResync(ctx, cluster)
	}
	if w.options.cursor == "" && w.options.snapshot {
		return w.runWithState(ctx)
	}

	after := feed.Position{Index: w.options.version}
	fromNow := w.options.cursor == "" && w.options.version == 0
	if w.options.cursor != "" {
		cursor, _ := w.options.cursor.cutRanges() // this watch promises changes, not a complete copy
		if after, err = cursor.position(cluster); err != nil {
			return err
		}
	}
	return w.runAfter(ctx, after, fromNow)
}

// runAfter delivers a progress notification (a commit without changes), and then all changes after
// the given position in the change feed. If fromNow is set, it starts at the current position
// instead.
func (w *watchLoop) runAfter(ctx context.Context, after feed.Position, fromNow bool) error {
	changes, after, err := w.openWatch(ctx, after, fromNow)
	if err != nil {
		return err
	}
	defer changes.Close()
	if err := w.deliver(w.toCommit(feed.Commit{Index: after.Index, Hash: after.Hash}, false /* stale */)); err != nil {
		return err
	}
	return w.follow(ctx, changes)
}

// openWatch opens a backend watch, and returns it with its starting position: after, or the current
// position if fromNow is set.
func (w *watchLoop) openWatch(ctx context.Context, after feed.Position, fromNow bool) (watch, feed.Position, error) {
	changes := w.db.backend.watch(protocol.WatchRequest{
		Ranges:   w.ranges,
		Progress: w.options.progress,
		Previous: w.options.previous,
	})
	after, err := changes.Begin(ctx, after, fromNow)
	if err != nil {
		changes.Close()
	}
	return changes, after, err
}

// follow delivers commits from a backend watch until an error occurs.
func (w *watchLoop) follow(ctx context.Context, changes watch) error {
	for {
		c, stale, err := changes.Next(ctx)
		if err == nil {
			err = w.deliver(w.toCommit(c, stale))
		}
		if err != nil {
			return err
		}
	}
}

// deliver yields a commit to the caller's loop. Buffered commits must not outlast the caller's
// context, which may be that of a lock.
func (w *watchLoop) deliver(c Commit) error {
	if err := cmp.Or(w.db.checkOpen(), w.callerCtx.Err()); err != nil {
		return err
	}

	c.Cursor += w.cursorSuffix
	if !w.yield(c, nil) {
		return errLoopExited
	}
	return nil
}

// toCommit converts a commit of the internal change feed to the public type, and strips the key
// space prefix from its keys. stale means that the cluster may have newer changes.
func (w *watchLoop) toCommit(c feed.Commit, stale bool) Commit {
	commit := Commit{Version: c.Index, Stale: stale, Cursor: cursorAt(w.cursorPrefix, c.Position())}
	if len(c.Changes) > 0 {
		w.latestTime = max(w.latestTime, c.Time) // monotonic, like the state machine's time
		if w.latestTime > 0 {
			commit.Time = time.UnixMicro(w.latestTime)
		}

		commit.Changes = make([]Change, len(c.Changes))
		for i, ch := range c.Changes {
			// Copy the slices, because the caller may modify them. The feed shares its slices with
			// the log and with other watches.
			change := Change{
				Key:     bytes.Clone(w.db.space.Key(ch.Name)),
				Value:   bytes.Clone(ch.Value),
				Version: c.Index,
				Deleted: ch.Deleted,
			}
			change.Expired = ch.Expiry == command.ExpiryEnded
			if !ch.Deleted {
				change.Expiry = Expiry(ch.Expiry)
			}
			if w.options.previous {
				change.Previous = bytes.Clone(ch.Previous)
				change.PreviousVersion = ch.PreviousVersion
			}
			commit.Changes[i] = change
		}
	}
	return commit
}

// runWithState implements [WithState]. It delivers the initial snapshot, then the changes that were
// buffered during the snapshot, and then all later changes.
func (w *watchLoop) runWithState(ctx context.Context) error {
	buffer, err := w.deliverInitialSnapshot(ctx)
	if err != nil {
		return err
	}
	defer buffer.stop()

	if err := buffer.drainTo(w.deliver); err != nil {
		return buffer.explainOverflow(err)
	}

	// Continue where the buffer stopped. If the buffer overflowed, the log may no longer have the
	// next change, so the error of the first read also goes through explainOverflow.
	changes, _, err := w.openWatch(ctx, buffer.position, false /* fromNow */)
	if err != nil {
		return err
	}
	defer changes.Close()

	next, stale, err := changes.Next(ctx)
	if err == nil {
		err = w.deliver(w.toCommit(next, stale))
	}
	if err != nil {
		return buffer.explainOverflow(err)
	}
	return w.follow(ctx, changes)
}

// deliverInitialSnapshot delivers the initial snapshot and the progress notification that completes
// it. It returns the buffer with the changes since the snapshot. If the serving node is lost, the
// snapshot starts over.
func (w *watchLoop) deliverInitialSnapshot(ctx context.Context) (*changeBuffer, error) {
	for restarted := false; ; restarted = true {
		buffer, err := w.deliverView(ctx, restarted)
		if !reopen.MayHelp(err) {
			return buffer, err
		}
	}
}

// deliverView is one attempt of deliverInitialSnapshot. It opens a read view, starts buffering the
// changes after the view's version, and delivers all watched keys from the view. restarted means
// that an earlier attempt has failed, so the caller must discard its chunks.
func (w *watchLoop) deliverView(ctx context.Context, restarted bool) (result *changeBuffer, err error) {
	v, err := openView(ctx, w.db.backend, LinearizableReads)
	if err != nil {
		return nil, err
	}
	defer v.Release()
	version, err := v.Version()
	if err != nil {
		return nil, err
	}

	changes, start, err := w.openWatch(ctx, feed.Position{Index: version}, false /* fromNow */)
	if err != nil {
		return nil, err
	}
	buffer := w.bufferChanges(ctx, changes, start)
	defer buffer.stopUnlessReturned(&result)

	if restarted { // signals the restart even if the new snapshot has no keys
		err = w.deliver(Commit{Version: version, Copy: true})
	}
	for i := 0; i < len(w.ranges) && err == nil; i++ {
		err = w.deliverViewRange(ctx, v, &w.ranges[i], version)
	}
	if err == nil { // a progress notification marks the end of the snapshot
		err = w.deliver(w.toCommit(feed.Commit{Index: start.Index, Hash: start.Hash}, false /* stale */))
	}
	if err != nil {
		return nil, err
	}
	return buffer, nil
}

// maxBufferedBytes bounds the changes that are buffered while the caller processes a snapshot.
// Further changes are read from the Raft log later, if it still has them.
const maxBufferedBytes = 64 << 20

// changeBuffer receives changes in the background while the caller processes a snapshot.
type changeBuffer struct {
	queue  *backlog.Queue[Commit]
	cancel context.CancelFunc
	done   chan struct{}

	// These fields are valid once done is closed.
	position   feed.Position // all changes up to this point in the change feed were queued
	err        error         // why the buffer stopped; nil if it was canceled
	overflowed bool          // the queue was full at least once
}

// bufferChanges starts a goroutine that queues the commits of changes, a watch that has begun at
// the position after. The goroutine closes the watch when it exits.
func (w *watchLoop) bufferChanges(ctx context.Context, changes watch, after feed.Position) *changeBuffer {
	ctx, cancel := context.WithCancel(ctx)
	buffer := &changeBuffer{
		queue:    backlog.New(maxBufferedBytes, sizeOfCommit),
		cancel:   cancel,
		done:     make(chan struct{}),
		position: after,
	}
	go func() {
		defer close(buffer.done)
		defer changes.Close()
		err := buffer.run(ctx, w, changes)
		if ctx.Err() == nil {
			buffer.err = err
		}
	}()
	return buffer
}

// run queues commits until ctx is done or the watch fails. It blocks while the queue is full.
func (b *changeBuffer) run(ctx context.Context, w *watchLoop, changes watch) error {
	for {
		c, _, err := changes.Next(ctx)
		if err != nil {
			return err
		}

		if len(c.Changes) > 0 { // progress notifications would be outdated on delivery
			commit := w.toCommit(c, false /* stale */)
			b.overflowed = b.overflowed || !b.queue.HasCapacity(commit)
			if err := b.queue.Put(ctx, commit); err != nil {
				return err
			}
		}
		b.position = c.Position()
	}
}

// drainTo delivers buffered commits until the queue is empty. It then stops the buffer, and
// delivers any commits that arrived before the buffer stopped.
func (b *changeBuffer) drainTo(deliver func(Commit) error) error {
	for stopped := false; !stopped; {
		commits := b.queue.TakeAll()
		if len(commits) == 0 {
			b.stop()
			stopped = true
			commits = b.queue.TakeAll()
		}
		for _, c := range commits {
			if err := deliver(c); err != nil {
				return err
			}
		}
	}
	return b.err
}

// explainOverflow replaces ErrCompacted with ErrRejected if the buffer overflowed because the
// caller was too slow. Callers respond to ErrCompacted by starting over, which would loop forever.
// If err is ErrCompacted, the buffer must have stopped.
func (b *changeBuffer) explainOverflow(err error) error {
	if errors.Is(err, ErrCompacted) && b.overflowed {
		return withCause(ErrRejected, fmt.Errorf("the watch's consumer was too slow for the initial snapshot: "+
			"more than %d MiB of changes piled up, and the Raft log no longer has all of them",
			maxBufferedBytes>>20))
	}
	return err
}

// stop stops buffering, and waits for the goroutine. Queued commits remain available.
func (b *changeBuffer) stop() {
	b.cancel()
	<-b.done
}

// stopUnlessReturned stops the buffer unless the deferring function returns it; returned points to
// that function's result. This also covers a panic in the caller's loop.
func (b *changeBuffer) stopUnlessReturned(returned **changeBuffer) {
	if *returned == nil {
		b.stop()
	}
}

// sizeOfCommit estimates a commit's memory in bytes, with 128 bytes of overhead per change.
func sizeOfCommit(c Commit) (n int) {
	for _, ch := range c.Changes {
		n += len(ch.Key) + len(ch.Value) + len(ch.Previous) + 128
	}
	return n
}

// Limits for one snapshot chunk: its number of keys, its approximate size in bytes, and the time
// that the caller may take to process it.
const (
	chunkKeys    = 1000
	chunkBytes   = 1 << 20
	chunkTimeout = time.Hour
)

// deliverViewRange delivers one range of prefixed keys from a view, in chunks. version is the
// view's version.
func (w *watchLoop) deliverViewRange(ctx context.Context, v database.View, keyRange *util.Range, version uint64) error {
	it := v.Iterator(func() context.Context { return ctx }, keyRange, nil)
	defer it.Release()
	for {
		chunk := Commit{Version: version, Copy: true, Changes: w.readChunk(it)}
		if err := it.Error(); err != nil || len(chunk.Changes) == 0 {
			return cmp.Or(err, ctx.Err())
		}

		if err := w.deliverChunk(ctx, v, chunk, keyRange.Start); err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}
	}
}

// readChunk reads the next snapshot chunk from an iterator. The iterator remains valid only if the
// chunk is full.
func (w *watchLoop) readChunk(it txn.VersionedIterator) (chunk []Change) {
	for size := 0; len(chunk) < chunkKeys && size < chunkBytes && it.Next(); {
		key := append([]byte{}, w.db.space.Key(it.Key())...)
		value := append([]byte{}, it.Value()...)
		chunk = append(chunk, Change{Key: key, Value: value, Version: it.Version(), Expiry: Expiry(it.Expiry())})
		size += len(key) + len(value)
	}
	return chunk
}

// deliverChunk delivers a snapshot chunk. While the caller processes it, deliverChunk keeps the
// view from timing out by reading readableKey, which is any prefixed key that the caller may read.
func (w *watchLoop) deliverChunk(ctx context.Context, v database.View, chunk Commit, readableKey []byte) error {
	ctx, cancel := context.WithTimeout(ctx, chunkTimeout)
	defer cancel()
	stopKeepAlive := keepViewOpen(ctx, v, readableKey)
	defer stopKeepAlive()

	err := w.deliver(chunk)
	if err == nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		err = withCause(ErrRejected,
			fmt.Errorf("the watch's consumer took more than %v for one chunk of the initial snapshot", chunkTimeout))
	}
	return err
}
