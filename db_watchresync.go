package skiff

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/kv/feed"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/reopen"
	"github.com/skiffdb/skiff/internal/node/database"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// WithResync makes a watch recover from gaps in the history. If the cursor is empty, or if the
// watch would otherwise fail with [ErrCompacted] or [ErrCursor], the watch returns a snapshot of
// the watched keys, followed by all later changes. It also does so if the cursor is from a watch
// with WithResync of other keys. Any other cursor does not record its ranges, and counts as one of
// the same keys.
//
// The snapshot arrives in chunks, in key order. [Commit.Covers] is the key range of a chunk. Any
// key in that range that the chunk lacks does not exist in the cluster. A program can therefore
// handle all commits alike: delete its local keys in Covers, apply the changes, and store the
// cursor.
//
// A chunk has up to 1,000 keys and about 1 MiB. The first chunk starts at the start of the watched
// range. Later chunks can have later versions, and changes to keys in earlier chunks arrive between
// them. All these commits have [Commit.Copy] set. From the first commit without Copy on, the
// program's data is consistent with one version of the cluster.
//
// A cursor from within a snapshot resumes that snapshot. This requires WithResync. If the changes
// since the cursor are no longer available, the snapshot restarts at the first key. It also
// restarts if the caller takes so long for one chunk that more than 64 MiB of changes pile up, and
// the Raft log no longer has the rest. The third time in a row, the watch fails with [ErrRejected]
// instead.
//
// A resumed snapshot can wait 100 ms before its first chunk, so a shorter deadline may never let it
// advance.
func WithResync() WatchOption { return func(o *watchOptions) { o.resync = true } }

// runWithResync delivers all changes after the cursor, and a snapshot wherever the history has a
// gap.
func (w *watchLoop) runWithResync(ctx context.Context, cluster wire.ClusterID) error {
	w.ranges = mergeRanges(w.ranges)
	w.cursorSuffix = rangesSuffix(w.ranges)

	r := &resync{watchLoop: w}
	err := r.resume(ctx, cluster)
	for errors.Is(err, ErrCompacted) || errors.Is(err, ErrCursor) {
		if fatal := r.checkRestart(err); fatal != nil {
			return fatal
		}

		r.nextKey = nil            // restart the snapshot at the first key
		r.mayHaveLaterKeys = false // a table's caller gets a Reset
		err = r.run(ctx)
	}
	return err
}

// resync is the state of a resumable snapshot. Invariant: the caller has received all keys before
// nextKey, as of position in the change feed. A cursor within a snapshot encodes exactly these two
// values.
//
// For example, a view at version 10 delivers the keys a to f before its time is up. The next view
// is at version 15. The resync first delivers the changes to a to f from versions 11 to 15, and
// then continues at g with the new view.
type resync struct {
	*watchLoop
	position feed.Position
	nextKey  []byte // with the key space prefix; nil before the snapshot starts

	// mayHaveLaterKeys means that the caller may have keys from nextKey on, and cannot discard them
	// by Commit.Covers. That is the case when Table.Watch resumes a snapshot, because the earlier
	// watch may have stopped inside a chunk. Later chunks overwrite those keys if they still exist.
	// For the others, the caller needs the deletions, which all come after the cursor's position.
	//
	// The cursor does not say how far the caller got, so this holds until the snapshot is complete.
	mayHaveLaterKeys bool

	buffer        *changeBuffer // the snapshot's most recent buffer
	slowSnapshots int           // consecutive snapshots that failed because the caller was too slow
}

// maxSlowSnapshots is the number of consecutive snapshots that fail because the caller is too slow
// before the watch gives up. Without a limit, the snapshot could restart forever and never
// complete.
const maxSlowSnapshots = 3

// checkRestart returns nil if the snapshot may restart after err, a gap in the history. It returns
// the watch's final error once maxSlowSnapshots snapshots in a row have failed because the caller
// was too slow: the change buffer overflowed, and the log was truncated meanwhile.
func (r *resync) checkRestart(err error) error {
	buffer := r.buffer
	r.buffer = nil
	switch {
	case r.complete(): // the last snapshot has succeeded
		r.slowSnapshots = 0
	case buffer != nil && buffer.overflowed && errors.Is(err, ErrCompacted):
		r.slowSnapshots++
		if r.slowSnapshots == maxSlowSnapshots {
			return buffer.explainOverflow(err)
		}
	}
	return nil
}

// resume starts the watch at the caller's cursor. An empty cursor, or one of other ranges, starts a
// new snapshot. A cursor from within a snapshot continues that snapshot at its next key. Any other
// cursor needs no snapshot.
func (r *resync) resume(ctx context.Context, cluster wire.ClusterID) error {
	cursor, ranges := r.options.cursor.cutRanges()
	hasOtherRanges := ranges != "" && ranges != r.cursorSuffix
	if cursor == "" || hasOtherRanges {
		return r.run(ctx)
	}

	cursor, next, inSnapshot := cursor.cutNextKey()
	pos, err := cursor.position(cluster)
	if err != nil {
		return err
	}
	if !inSnapshot {
		return r.runAfter(ctx, pos, false /* fromNow */)
	}

	r.position = pos
	r.nextKey = r.db.space.Name(next)
	r.mayHaveLaterKeys = r.options.splitsChunks
	return r.run(ctx)
}

// run delivers the rest of the snapshot, and then all later changes.
func (r *resync) run(ctx context.Context) error {
	for !r.complete() {
		if err := r.advanceSnapshot(ctx); err != nil {
			return err
		}
	}

	changes, _, err := r.openWatch(ctx, r.position, false /* fromNow */)
	if err != nil {
		return err
	}
	defer changes.Close()
	return r.follow(ctx, changes)
}

// complete reports whether the snapshot has delivered all watched keys, that is, whether its next
// key is past the last of the sorted ranges.
func (r *resync) complete() bool {
	started := r.nextKey != nil
	return started && bytes.Compare(r.nextKey, r.ranges[len(r.ranges)-1].Limit) >= 0
}

// advanceSnapshot delivers the next chunks of the snapshot from one read view, and then the changes
// that were buffered during that time. A large snapshot needs several calls; see maxViewTime.
func (r *resync) advanceSnapshot(ctx context.Context) error {
	buffer, err := r.deliverFromNewView(ctx)
	if err != nil {
		return err
	}
	defer buffer.stop()

	if r.complete() { // a progress notification marks the end of the snapshot
		if err := r.deliver(r.progressNotification()); err != nil {
			return err
		}
	}

	if err := buffer.drainTo(r.deliverChanges); err != nil {
		return err
	}
	r.position = buffer.position
	return nil
}

// deliverFromNewView opens a read view, brings the keys delivered so far up to the view's version,
// and delivers more chunks from the view. It returns the buffer with the changes after that
// version.
func (r *resync) deliverFromNewView(ctx context.Context) (result *changeBuffer, err error) {
	v, err := openView(ctx, r.db.backend, LinearizableReads)
	if err != nil {
		return nil, err
	}
	defer v.Release()
	version, err := v.Version()
	if err != nil {
		return nil, err
	}

	if err := r.catchUp(ctx, version); err != nil {
		return nil, err
	}

	changes, start, err := r.openWatch(ctx, feed.Position{Index: version}, false /* fromNow */)
	if err != nil {
		return nil, err
	}
	r.position = start
	buffer := r.bufferChanges(ctx, changes, start)
	defer buffer.stopUnlessReturned(&result)
	r.buffer = buffer

	// Losing the serving node is no failure: the next view continues at r.nextKey.
	if err := r.deliverChunks(ctx, v); err != nil && !reopen.MayHelp(err) {
		return nil, err
	}
	return buffer, nil
}

// catchUp brings the keys that the snapshot has already delivered up to a version. It delivers
// their changes from r.position, the point in the change feed that the caller has reached.
func (r *resync) catchUp(ctx context.Context, version uint64) error {
	if r.nextKey == nil {
		return nil // no keys were delivered yet
	}

	// Frequent progress notifications let the loop finish even if no watched key has changed.
	changes := r.db.backend.watch(protocol.WatchRequest{
		Ranges:   r.ranges,
		Progress: minProgress,
		Previous: r.options.previous,
	})
	defer changes.Close()
	if _, err := changes.Begin(ctx, r.position, false /* fromNow */); err != nil {
		return err
	}

	for r.position.Index < version {
		c, _, err := changes.Next(ctx)
		if err != nil {
			return err
		}
		if c.Index > version {
			return nil
		}

		if err := r.deliverChanges(r.toCommit(c, false /* stale */)); err != nil {
			return err
		}
		r.position = c.Position()
	}
	return nil
}

// deliverChanges delivers a commit's changes to keys that the snapshot has already covered. It
// drops changes to other keys, because later chunks will include them. Deletions are an exception
// if the caller may have those keys; see mayHaveLaterKeys.
func (r *resync) deliverChanges(c Commit) error {
	if r.nextKey == nil {
		return nil // the view was lost before the first chunk, so no key is covered
	}

	if !r.complete() {
		next := r.db.space.Key(r.nextKey)
		c.Changes = slices.DeleteFunc(c.Changes, func(ch Change) bool {
			isNeededDeletion := ch.Deleted && r.mayHaveLaterKeys
			return bytes.Compare(ch.Key, next) >= 0 && !isNeededDeletion
		})
		if len(c.Changes) == 0 {
			return nil
		}

		c.Copy = true // the snapshot is still incomplete
		c.Cursor = c.Cursor.withNextKey(next)
	}
	return r.deliver(c)
}

// maxViewTime limits how long a snapshot uses one read view. Concurrent changes are held in memory
// and in the Raft log, which cannot hold all changes made during a large snapshot.
const maxViewTime = 10 * time.Second

// deliverChunks delivers chunks from a view until the snapshot is complete or maxViewTime has
// passed.
func (r *resync) deliverChunks(ctx context.Context, v database.View) error {
	deadline := time.Now().Add(maxViewTime)
	for _, keyRange := range r.ranges {
		if bytes.Compare(keyRange.Limit, r.nextKey) <= 0 {
			continue // already delivered
		}
		if bytes.Compare(keyRange.Start, r.nextKey) < 0 {
			keyRange.Start = r.nextKey
		}
		if err := r.deliverRange(ctx, v, keyRange, deadline); err != nil {
			return err
		}
	}
	return nil
}

// deliverRange delivers chunks of one range of prefixed keys from a view, until the range is
// exhausted or the deadline has passed. It advances r.nextKey with each chunk.
func (r *resync) deliverRange(ctx context.Context, v database.View, keyRange util.Range, deadline time.Time) error {
	it := v.Iterator(func() context.Context { return ctx }, &keyRange, nil)
	defer it.Release()
	for more := true; more && time.Now().Before(deadline); {
		chunk := r.progressNotification() // supplies the version and the cursor
		chunk.Copy = true
		chunk.Changes = r.readChunk(it)
		if err := it.Error(); err != nil {
			return err
		}

		r.nextKey = keyRange.Limit
		more = it.Valid()
		if more {
			r.nextKey = append(bytes.Clone(it.Key()), 0) // the smallest key after the chunk's last key
		}

		chunk.Covers = r.stripRangePrefix(util.Range{Start: keyRange.Start, Limit: r.nextKey})
		if !r.complete() {
			chunk.Cursor = chunk.Cursor.withNextKey(r.db.space.Key(r.nextKey))
		}

		if err := r.deliver(chunk); err != nil {
			return err
		}
		keyRange.Start = r.nextKey
	}
	return ctx.Err()
}

// progressNotification returns a progress notification for the snapshot's current feed position.
func (r *resync) progressNotification() Commit {
	return r.toCommit(feed.Commit{Index: r.position.Index, Hash: r.position.Hash}, false /* stale */)
}

// stripRangePrefix strips the key space prefix from a range.
func (r *resync) stripRangePrefix(prefixed util.Range) *util.Range {
	keys := &util.Range{Start: bytes.Clone(r.db.space.Key(prefixed.Start))}
	if r.db.space.Has(prefixed.Limit) { // otherwise the range extends to the end of the key space
		keys.Limit = bytes.Clone(r.db.space.Key(prefixed.Limit))
	}
	return keys
}

// mergeRanges sorts ranges, and merges ranges that overlap or are adjacent.
func mergeRanges(ranges []util.Range) (merged []util.Range) {
	ranges = slices.SortedFunc(slices.Values(ranges), func(a, b util.Range) int {
		return bytes.Compare(a.Start, b.Start)
	})
	for _, r := range ranges {
		last := len(merged) - 1
		if last < 0 || bytes.Compare(r.Start, merged[last].Limit) > 0 {
			merged = append(merged, r)
		} else if bytes.Compare(r.Limit, merged[last].Limit) > 0 {
			merged[last].Limit = r.Limit
		}
	}
	return merged
}
