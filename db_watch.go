package skiff

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"iter"
	"strconv"
	"strings"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/base/backlog"
	"github.com/skiffdb/skiff/internal/kv/feed"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/txn"
	"github.com/skiffdb/skiff/internal/node/database"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// Commit is what one log entry has changed in the keys of a [DB.Watch].
type Commit struct {
	// Version is the version of all keys that were changed, see [IfVersion].
	Version uint64
	// Changes are in the order in which they were applied. There are none in a progress mark: the watch
	// has returned everything up to Version.
	Changes []Change
	// Time is when the entry was written, by the cluster's clock. It is zero in a progress mark.
	Time time.Time
	// Cursor continues the watch after this commit, see [After]. It is empty within a copy of [WithState].
	Cursor Cursor

	// Copy means that the changes are a part of the copy that [WithState] asks for. All parts have the
	// same Version. If it changes, the copy has begun again: forget the earlier parts. Then the first part
	// is empty. The progress mark that follows ends the copy. [WithResync] says what Copy means there.
	Copy bool
	// Covers is set in the parts of a copy that [WithResync] returns: the range of keys that the part has all of.
	Covers *util.Range
	// Stale is set in a progress mark if the cluster may have changed more since, because the node
	// reaches no leader. The watch continues by itself.
	Stale bool
}

// Change is a write to one key.
type Change struct {
	Key, Value []byte
	Version    uint64 // the Version of the commit, in a copy that of the key
	Deleted    bool

	// Previous is the value that the key had before, and PreviousVersion its version, 0 if the key did not
	// exist. They are set if the watch was asked for them, see [WithPrevious]. The value is nil if it was
	// among more than 16 MiB that one log entry has overwritten.
	Previous        []byte
	PreviousVersion uint64
}

// Cursor is a place in the history of a cluster, as text: its id, a version, and a hash of the last write. It is
// valid on all nodes, also after restarts. If an older copy of the cluster's data was put back, and other writes have
// followed, a watch after it ends with [ErrCursor]. Within a copy of [WithResync], a cursor also has the next key.
//
// While a member runs version 0.1, which cannot read the hash, cursors have none. Then a watch does not notice other
// writes with the same versions.
type Cursor string

// cursorAt returns the cursor after a place in the history. prefix is the cluster's id, and a colon.
func cursorAt(prefix string, at feed.Place) Cursor {
	text := make([]byte, 0, len(prefix)+40)
	text = strconv.AppendUint(append(text, prefix...), at.Index, 10)
	if at.Hash != 0 {
		text = strconv.AppendUint(append(text, ':'), at.Hash, 16)
	}
	return Cursor(text)
}

// place returns the place of a cursor, which must be of a cluster.
func (c Cursor) place(cluster wire.ClusterID) (at feed.Place, err error) {
	id, rest, ok := strings.Cut(string(c), ":")
	version, hash, hashed := strings.Cut(rest, ":")
	at.Index, err = strconv.ParseUint(version, 10, 63)
	if err == nil && hashed {
		at.Hash, err = strconv.ParseUint(hash, 16, 64)
	}
	if _, _, within := c.cutNext(); within {
		return at, fmt.Errorf("%w: %s is within a copy, which a watch with WithResync continues", ErrCursor, c)
	}
	if !ok || err != nil || len(id) != 2*len(cluster) {
		return at, fmt.Errorf("%w: %.100q is not a cursor, which is CLUSTER:VERSION or CLUSTER:VERSION:HASH", ErrCursor, string(c))
	}
	if id != hex.EncodeToString(cluster[:]) {
		return at, fmt.Errorf("%w: %s is of another cluster", ErrCursor, c)
	}
	return at, nil
}

// ErrCursor means that a [Cursor] is of another cluster, or of a history that this cluster does not have.
// What was received before may be wrong: begin again [WithState], or use [WithResync].
var ErrCursor = feed.ErrUnknownVersion

// ErrCompacted means that no reachable member has the changes after a [Cursor] any more. The text names the
// oldest version that is left. Begin again [WithState], or use [WithResync]. See [Storage.TrailingLogs] for how many
// are kept.
var ErrCompacted = feed.ErrCompacted

// WatchOption is an option of [DB.Watch].
type WatchOption func(*watchOptions)

type watchOptions struct {
	ranges   []*util.Range
	cursor   Cursor
	state    bool
	resync   bool
	progress time.Duration
	previous bool
}

// After continues a watch after a commit. An empty cursor has no effect.
func After(c Cursor) WatchOption { return func(o *watchOptions) { o.cursor = c } }

// WithState begins a watch with a consistent copy of its keys, see [Commit.Copy]. With [After] it has no
// effect unless the cursor is empty.
//
// The loop can take up to an hour for each part of the copy. Changes that are made meanwhile wait in this process, up
// to 64 MiB, and then in the log. If the log no longer has them when the loop needs them, the watch ends with
// [ErrRejected].
func WithState() WatchOption { return func(o *watchOptions) { o.state = true } }

// AndRange adds keys to a watch. A commit has the changes in all its ranges. There can be 64 ranges.
func AndRange(keys *util.Range) WatchOption {
	return func(o *watchOptions) { o.ranges = append(o.ranges, keys) }
}

// WithPrevious returns each change with the value before. The cluster has to keep them for all keys of the
// watch, see [Cluster.KeepPrevious]; otherwise the watch ends with [ErrRejected], and with [ErrCompacted] for
// changes from before.
func WithPrevious() WatchOption { return func(o *watchOptions) { o.previous = true } }

// KeepPrevious sets the keys for which the cluster keeps previous values from now on: those that begin with
// one of the prefixes. It replaces the earlier prefixes; without any, the cluster keeps none. Each write to
// these keys then reads the value before. Up to 64 MiB are kept, the latest ones.
func (c Cluster) KeepPrevious(ctx context.Context, prefixes ...[]byte) error {
	if err := c.db.ok(); err != nil {
		return err
	}
	names := make([][]byte, len(prefixes))
	for i, p := range prefixes {
		names[i] = c.db.space.Name(p)
	}
	_, err := requestKeepPrevious.at(ctx, c.db.backend, names)
	return c.db.wrap(ctx, "keep previous values", err)
}

const (
	minProgress     = 100 * time.Millisecond
	defaultProgress = 10 * time.Second
)

// ProgressEvery sets the time without changes after which a watch returns a progress mark. Default 10 s,
// at least 100 ms. If it is 10 s or longer, a node with more than 5,000 watches may take up to 30 s.
func ProgressEvery(d time.Duration) WatchOption { return func(o *watchOptions) { o.progress = d } }

// Watch returns all changes of the keys in a range, in order; nil means all keys. Each [Commit] has
// everything that one log entry has changed there. Each arrives whole and exactly once, even if nodes
// fail:
//
//	for commit, err := range db.Watch(ctx, util.BytesPrefix([]byte("flags/")), skiff.After(cursor)) {
//		if err != nil {
//			return err // the loop has ended
//		}
//		for _, c := range commit.Changes {
//			fmt.Printf("%s is %s\n", c.Key, c.Value)
//		}
//		cursor = commit.Cursor
//	}
//
// Without [After], the watch begins when the loop does. First comes a progress mark with the version from
// which it runs. The loop ends with an error when ctx ends, the node stops, the right to read is lost, or
// the history was [ErrCompacted]. A lost node is no error for a client: it continues at another one.
//
// The history is the raft log. A watch that is slower than the writes holds nothing up, and continues from
// the log. The consistency of db has no effect.
func (db *DB) Watch(ctx context.Context, keys *util.Range, options ...WatchOption) iter.Seq2[Commit, error] {
	o := watchOptions{ranges: []*util.Range{keys}, progress: defaultProgress}
	for _, option := range options {
		option(&o)
	}
	o.progress = max(o.progress, minProgress)
	return func(yield func(Commit, error) bool) {
		w := &watching{db: db, options: o, yield: yield}
		for _, r := range o.ranges {
			w.ranges = append(w.ranges, *db.space.Range(r))
		}
		running, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(db.handle.open, cancel)()
		switch err := w.run(running); {
		case err == nil, errors.Is(err, errLeft):
		case ctx.Err() == context.DeadlineExceeded && errors.Is(err, ErrNoLeader):
			yield(Commit{}, db.wrap(ctx, "watch", withCause(ErrNoLeader, contextError(ctx))))
		case ctx.Err() != nil:
			yield(Commit{}, db.wrap(ctx, "watch", contextError(ctx))) // whatever was tried meanwhile
		default:
			yield(Commit{}, db.wrap(ctx, "watch", cmp.Or(db.ok(), err)))
		}
	}
}

// errLeft means that the caller has left the loop.
var errLeft = errors.New("loop left")

// watching is a loop over a Watch.
type watching struct {
	db      *DB
	options watchOptions
	ranges  []util.Range // of names
	yield   func(Commit, error) bool
	prefix  string // of cursors
	latest  int64  // time of a commit
}

func (w *watching) run(ctx context.Context) (err error) {
	if err := w.db.ok(); err != nil {
		return err
	}
	if err := protocol.CheckRanges(w.ranges); err != nil {
		return err
	}
	cluster, err := w.db.backend.ClusterID(ctx)
	if err != nil {
		return err
	}
	w.prefix = hex.EncodeToString(cluster[:]) + ":"
	if w.options.resync {
		return w.runWithResync(ctx, cluster)
	}
	if w.options.cursor == "" && w.options.state {
		return w.runWithState(ctx)
	}
	after, now := feed.Place{}, w.options.cursor == ""
	if !now {
		if after, err = w.options.cursor.place(cluster); err != nil {
			return err
		}
	}
	return w.runAfter(ctx, after, now)
}

// runAfter passes all changes after a place in the history, or from now on, to the loop.
func (w *watching) runAfter(ctx context.Context, after feed.Place, now bool) error {
	changes, after, err := w.begin(ctx, after, now)
	if err != nil {
		return err
	}
	defer changes.Close()
	if err := w.pass(w.commit(feed.Commit{Index: after.Index, Hash: after.Hash}, false)); err != nil {
		return err
	}
	return w.follow(ctx, changes)
}

// begin returns a watch that has begun, and where.
func (w *watching) begin(ctx context.Context, after feed.Place, now bool) (watch, feed.Place, error) {
	changes := w.db.backend.watch(protocol.WatchRequest{Ranges: w.ranges, Progress: w.options.progress, Previous: w.options.previous})
	after, err := changes.Begin(ctx, after, now)
	if err != nil {
		changes.Close()
	}
	return changes, after, err
}

// follow passes all commits to the loop.
func (w *watching) follow(ctx context.Context, changes watch) error {
	for {
		c, stale, err := changes.Next(ctx)
		if err == nil {
			err = w.pass(w.commit(c, stale))
		}
		if err != nil {
			return err
		}
	}
}

// pass passes a commit to the loop.
func (w *watching) pass(c Commit) error {
	if err := w.db.ok(); err != nil {
		return err
	}
	if !w.yield(c, nil) {
		return errLeft
	}
	return nil
}

// commit returns a commit as the loop gets it.
func (w *watching) commit(c feed.Commit, stale bool) Commit {
	commit := Commit{Version: c.Index, Stale: stale, Cursor: cursorAt(w.prefix, c.Place())}
	if len(c.Changes) > 0 {
		if w.latest = max(w.latest, c.Time); w.latest > 0 { // as in the state, whose time never goes back
			commit.Time = time.UnixMicro(w.latest)
		}
		commit.Changes = make([]Change, len(c.Changes))
		for i, ch := range c.Changes {
			// The caller may change the slices. Those of the feed are shared with the log and with other watches.
			commit.Changes[i] = Change{Key: bytes.Clone(w.db.space.Key(ch.Name)), Value: bytes.Clone(ch.Value), Version: c.Index, Deleted: ch.Deleted}
			if w.options.previous {
				commit.Changes[i].Previous, commit.Changes[i].PreviousVersion = bytes.Clone(ch.Previous), ch.PreviousVersion
			}
		}
	}
	return commit
}

// runWithState passes a copy of the state to the loop, then what has changed meanwhile, and then all later
// changes.
func (w *watching) runWithState(ctx context.Context) error {
	g, err := w.copyState(ctx)
	if err != nil {
		return err
	}
	defer g.end()
	if err := g.passTo(w.pass); err != nil {
		return g.explain(err)
	}
	changes, _, err := w.begin(ctx, g.reached, false)
	if err != nil {
		return err
	}
	defer changes.Close()
	next, stale, err := changes.Next(ctx)
	if err == nil {
		err = w.pass(w.commit(next, stale))
	}
	if err != nil {
		return g.explain(err)
	}
	return w.follow(ctx, changes)
}

// copyState passes a copy of the state to the loop, and the progress mark that ends it. It returns what gathers
// the changes from there on. If the node that has the state is lost, it begins again.
func (w *watching) copyState(ctx context.Context) (*gathering, error) {
	for again := false; ; again = true {
		g, err := w.copyView(ctx, again)
		if !lostNode(err) {
			return g, err
		}
	}
}

func (w *watching) copyView(ctx context.Context, again bool) (copied *gathering, err error) {
	v, err := openView(ctx, w.db.backend, LinearizableReads)
	if err != nil {
		return nil, err
	}
	defer v.Release()
	version, err := v.Version()
	if err != nil {
		return nil, err
	}
	changes, at, err := w.begin(ctx, feed.Place{Index: version}, false)
	if err != nil {
		return nil, err
	}
	g := w.gather(ctx, changes, at)
	defer g.endUnless(&copied)
	if again { // there may be no keys any more
		err = w.pass(Commit{Version: version, Copy: true})
	}
	for i := 0; i < len(w.ranges) && err == nil; i++ {
		err = w.copyRange(ctx, v, &w.ranges[i], version)
	}
	if err == nil {
		err = w.pass(w.commit(feed.Commit{Index: at.Index, Hash: at.Hash}, false))
	}
	if err != nil {
		return nil, err
	}
	return g, nil
}

// maxGathered is how many bytes of changes wait in this process while the loop is busy with a copy. Further ones
// wait in the log, as long as it has them.
const maxGathered = 64 << 20

// gathering receives changes while the loop is busy with a copy.
type gathering struct {
	queue  *backlog.Queue[Commit]
	cancel context.CancelFunc
	ended  chan struct{}

	// Valid when ended is closed: up to where the queue has had all changes, and why there are no more, nil after
	// end. full is set if changes have had to wait in the log.
	reached feed.Place
	err     error
	full    bool
}

func (w *watching) gather(ctx context.Context, changes watch, after feed.Place) *gathering {
	ctx, cancel := context.WithCancel(ctx)
	g := &gathering{queue: backlog.New(maxGathered, sizeOfCommit), cancel: cancel, ended: make(chan struct{}), reached: after}
	go func() {
		defer close(g.ended)
		defer changes.Close()
		if err := g.run(ctx, w, changes); ctx.Err() == nil {
			g.err = err
		}
	}()
	return g
}

func (g *gathering) run(ctx context.Context, w *watching, changes watch) error {
	for {
		c, _, err := changes.Next(ctx)
		if err != nil {
			return err
		}
		if len(c.Changes) > 0 { // marks would be old when the loop gets them
			commit := w.commit(c, false)
			g.full = g.full || !g.queue.HasRoom(commit)
			if err := g.queue.Put(ctx, commit); err != nil {
				return err
			}
		}
		g.reached = c.Place()
	}
}

// passTo passes what was gathered until pass has caught up, which ends the gathering.
func (g *gathering) passTo(pass func(Commit) error) error {
	for over := false; !over; {
		commits := g.queue.TakeAll()
		if len(commits) == 0 {
			g.end()
			commits, over = g.queue.TakeAll(), true
		}
		for _, c := range commits {
			if err := pass(c); err != nil {
				return err
			}
		}
	}
	return g.err
}

// explain returns another error for ErrCompacted if the loop has been too slow: after that one, callers begin
// again, which would never end. With that error, the gathering has ended.
func (g *gathering) explain(err error) error {
	if errors.Is(err, ErrCompacted) && g.full {
		return withCause(ErrRejected, fmt.Errorf("the loop was too slow for the copy: more than %d MiB of changes came meanwhile, and the log does not have all of them any more", maxGathered>>20))
	}
	return err
}

// end ends the gathering. What is in the queue stays.
func (g *gathering) end() {
	g.cancel()
	<-g.ended
}

// endUnless ends the gathering unless the function that defers this returns it. That covers a panic
// in the caller's loop.
func (g *gathering) endUnless(returned **gathering) {
	if *returned == nil {
		g.end()
	}
}

func sizeOfCommit(c Commit) (n int) {
	for _, ch := range c.Changes {
		n += len(ch.Key) + len(ch.Value) + len(ch.Previous) + 128
	}
	return n
}

// A part of a copy has at most this many keys, or bytes, and the loop this much time for it.
const (
	copyKeys  = 1000
	copyBytes = 1 << 20
	copyTime  = time.Hour
)

func (w *watching) copyRange(ctx context.Context, v database.View, names *util.Range, version uint64) error {
	it := v.Iterator(func() context.Context { return ctx }, names, nil)
	defer it.Release()
	for {
		part := Commit{Version: version, Copy: true, Changes: w.readPart(it)}
		if err := it.Error(); err != nil || len(part.Changes) == 0 {
			return cmp.Or(err, ctx.Err())
		}
		if err := w.passPart(ctx, v, part, names.Start); err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}
	}
}

// readPart returns the next keys of an iterator, as many as a part of a copy has. It is valid if the part is full.
func (w *watching) readPart(it txn.VersionedIterator) (part []Change) {
	for size := 0; len(part) < copyKeys && size < copyBytes && it.Next(); {
		key, value := append([]byte{}, w.db.space.Key(it.Key())...), append([]byte{}, it.Value()...)
		part = append(part, Change{Key: key, Value: value, Version: it.Version()})
		size += len(key) + len(value)
	}
	return part
}

// passPart passes a part of a copy to the loop. Meanwhile it reads a name from the view, which it may read, to keep that open.
func (w *watching) passPart(ctx context.Context, v database.View, part Commit, name []byte) error {
	ctx, cancel := context.WithTimeout(ctx, copyTime)
	defer cancel()
	defer keepOpen(ctx, v, name)()
	err := w.pass(part)
	if err == nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		err = withCause(ErrRejected, fmt.Errorf("the loop has taken more than %v for a part of the copy", copyTime))
	}
	return err
}
