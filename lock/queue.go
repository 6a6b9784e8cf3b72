package lock

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/kv/lease"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// A lock is a queue of keys that begin with the lock's name. Each key is attached to its caller's
// lease. The keys at the head of the queue are the holders.

// suffixLen is the length of the suffix that [skiff.DB.Append] adds to a key.
const suffixLen = 20

// queueOf returns a handle for the key space that holds the queues of all locks. A stale read
// could lack the caller's own key, or the change that a watch has just reported.
func queueOf(db *skiff.DB) *skiff.DB {
	return db.Extension(keyspace.LockExtension).WithConsistency(skiff.LinearizableReads)
}

// prefixOf returns the prefix of the keys in a lock's queue.
func prefixOf(name string) []byte { return append([]byte(name), 0) }

// belongsTo reports whether a key with a lock's prefix belongs to that lock, and not to a lock with
// a longer name.
func belongsTo(key, prefix []byte) bool { return len(key) == len(prefix)+suffixLen }

// entry is the value of a key in the queue.
type entry struct {
	permits int    // the caller's Options.Places: the number of permits
	value   []byte // the caller's Options.Value
}

func (e entry) encode() []byte {
	return append(binary.AppendUvarint(nil, uint64(e.permits)), e.value...)
}

var errMalformedEntry = errors.New("lock: an entry in the queue is malformed")

func decodeEntry(b []byte) (entry, error) {
	permits, n := binary.Uvarint(b)
	if n <= 0 || permits == 0 || permits > 1<<31 {
		return entry{}, errMalformedEntry
	}
	return entry{permits: int(permits), value: bytes.Clone(b[n:])}, nil
}

// awaitTurn waits until the caller holds the lock. If wait is false, it returns ErrTaken instead of
// waiting. p is the caller's position at its append, if the leader has reported it.
func (l *Lock) awaitTurn(ctx context.Context, prefix []byte, permits int, p lease.Position, wait bool) (err error) {
	l.head, l.seen = prefix, l.token
	if p.Head != nil {
		l.head = p.Head
	}

	blockers := &window{start: p.Ahead, entries: []windowEntry{{key: p.Ahead, permits: 1}}}
	if p.Ahead == nil || permits > 1 {
		blockers, err = l.blockersOptimistic(ctx, prefix, permits)
	}

	for err == nil && blockers != nil {
		if !wait {
			return ErrTaken
		}
		blockers, err = l.awaitChange(ctx, prefix, permits, blockers)
	}
	return err
}

// blockersOptimistic is like blockers, but first tries a stale read, which needs no request to the
// leader. If a stale state contains the caller's key and shows it as a holder, the caller is still a
// holder, because new keys are only appended behind it.
func (l *Lock) blockersOptimistic(ctx context.Context, prefix []byte, permits int) (*window, error) {
	blockers, err := l.blockersIn(ctx, l.queue.WithConsistency(skiff.StaleReads), prefix, permits)
	if err != nil || blockers != nil {
		return l.blockers(ctx, prefix, permits)
	}
	return nil, nil
}

// blockers returns nil if the caller holds the lock, and otherwise the window that blocks it. The
// error is [skiff.ErrLeaseEnded] if the caller's own key is gone.
func (l *Lock) blockers(ctx context.Context, prefix []byte, permits int) (*window, error) {
	return l.blockersIn(ctx, l.queue, prefix, permits)
}

// blockersIn is like blockers. It reads through queue, whose consistency level applies.
func (l *Lock) blockersIn(ctx context.Context, queue *skiff.DB, prefix []byte, permits int) (w *window, err error) {
	err = iterateWithRetry(ctx, queue, l.throughOwnKey(l.head), func(it iterator.Iterator) error {
		w, err = l.readWindow(it, prefix, permits)
		return err
	})
	if err != nil || !w.blocks(permits) {
		return nil, err
	}
	return w, nil
}

// throughOwnKey returns the range from start up to and including the caller's key.
func (l *Lock) throughOwnKey(start []byte) *util.Range {
	return &util.Range{Start: start, Limit: append(bytes.Clone(l.key), 0)}
}

// readWindow walks backwards from the caller's key, which must be the iterator's last key, until the
// window is full or the queue ends.
func (l *Lock) readWindow(it iterator.Iterator, prefix []byte, permits int) (*window, error) {
	w := new(window)

	// Fast path: the caller is at the head of the queue. Former holders leave tombstones, which
	// First skips several times as fast as Prev.
	if it.First() && bytes.Equal(it.Key(), l.key) {
		return w, nil
	}

	if belongsTo(it.Key(), prefix) {
		l.head = bytes.Clone(it.Key())
	}
	if !it.Last() || !bytes.Equal(it.Key(), l.key) {
		return nil, cmp.Or(it.Error(), skiff.ErrLeaseEnded)
	}

	for int64(len(w.entries)) < windowSize(permits) && it.Prev() {
		if !belongsTo(it.Key(), prefix) {
			continue
		}
		e, err := decodeEntry(it.Value())
		if err != nil {
			return nil, err
		}

		permits = min(permits, e.permits)
		w.start = bytes.Clone(it.Key())
		w.entries = append(w.entries, windowEntry{key: w.start, permits: e.permits})
	}
	return w, it.Error()
}

// iterateWithRetry calls fn with an iterator. It retries if the iterator's node fails, or if the
// client has too many open iterators. In the second case, the client's lock calls wait for each
// other instead of failing.
func iterateWithRetry(ctx context.Context, queue *skiff.DB, keys *util.Range, fn func(iterator.Iterator) error) error {
	for {
		it := queue.WithContext(ctx).NewIterator(keys, nil)
		err := fn(it)
		it.Release()
		if !errors.Is(err, skiff.ErrViewLost) {
			return err
		}

		if !syncutil.Sleep(ctx, rand.N(100*time.Millisecond)) {
			return fmt.Errorf("%w: %w", errs.ContextCause(ctx), err)
		}
	}
}

// awaitChange waits until a window no longer blocks the caller. It returns the next window that does,
// or nil if the caller holds the lock. It watches only the window, so a release wakes fewer than two
// waiters per permit.
//
// If the window begins at the head of the queue, the caller acquires the lock without a read.
func (l *Lock) awaitChange(ctx context.Context, prefix []byte, permits int, w *window) (*window, error) {
	for commit, err := range l.queue.Watch(ctx, l.throughOwnKey(w.start), skiff.AfterVersion(l.seen)) {
		if errors.Is(err, skiff.ErrCompacted) { // the node was offline for too long
			l.seen = 0
			return l.blockers(ctx, prefix, permits)
		}
		if errors.Is(err, skiff.ErrRejected) && !errors.Is(err, skiff.ErrDenied) { // too many watches
			return l.poll(ctx, prefix, permits)
		}
		if err != nil {
			return nil, err
		}

		missedChanges := l.seen == 0 // such a watch begins at the present
		l.seen = commit.Version
		if err := l.follow(commit.Changes, prefix, w); err != nil {
			return nil, err
		}

		switch {
		case missedChanges:
			return l.blockers(ctx, prefix, permits)
		case w.blocks(permits):
		case bytes.Equal(w.start, l.head):
			return nil, nil
		default:
			return l.blockersOptimistic(ctx, prefix, permits)
		}
	}
	return nil, ctx.Err()
}

// follow applies the changes of a watch to its window. The error is [skiff.ErrLeaseEnded] if they
// delete the caller's own key.
func (l *Lock) follow(changes []skiff.Change, prefix []byte, w *window) error {
	for _, c := range changes {
		switch {
		case !c.Deleted:
		case bytes.Equal(c.Key, l.key):
			return skiff.ErrLeaseEnded
		case isHandover(c.Key, prefix):
			l.head = w.start // no entry preceded a key of the window
		default:
			w.remove(c.Key)
		}
	}
	return nil
}

// isHandover reports whether key is the [lease.HandoverKey] of an entry of the queue.
func isHandover(key, prefix []byte) bool {
	entryKey := key[:len(key)-1]
	return belongsTo(entryKey, prefix) && bytes.Equal(key, lease.HandoverKey(entryKey))
}

// poll returns the caller's blockers after a second or two, for a caller that cannot get a watch. The
// jitter spreads the reads of callers that were refused together.
func (l *Lock) poll(ctx context.Context, prefix []byte, permits int) (*window, error) {
	if !syncutil.Sleep(ctx, time.Second+rand.N(time.Second)) {
		return nil, errs.ContextCause(ctx)
	}
	l.seen = 0
	return l.blockers(ctx, prefix, permits)
}
