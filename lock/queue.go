package lock

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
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

	blockerKey := p.Ahead
	if blockerKey == nil || permits > 1 {
		blockerKey, err = l.blockerOptimistic(ctx, prefix, permits)
	}

	for err == nil && blockerKey != nil {
		if !wait {
			return ErrTaken
		}
		blockerKey, err = l.awaitChange(ctx, prefix, permits, blockerKey)
	}
	return err
}

// blockerOptimistic returns the queue entry that blocks the caller, or nil if the caller holds the
// lock. Unlike blocker, it first tries a stale read, which needs no request to the leader. If a
// stale state contains the caller's key and shows it as a holder, the caller is still a holder,
// because new keys are only appended behind it.
func (l *Lock) blockerOptimistic(ctx context.Context, prefix []byte, permits int) (blockerKey []byte, err error) {
	blockerKey, err = l.blockerIn(ctx, l.queue.WithConsistency(skiff.StaleReads), prefix, permits)
	if err != nil || blockerKey != nil {
		return l.blocker(ctx, prefix, permits)
	}
	return nil, nil
}

// blocker returns nil if the caller holds the lock. Otherwise it returns the nearest preceding key
// that blocks the caller: the caller cannot acquire the lock until a key from that one onwards is
// deleted. The smallest number of permits among those keys and the caller applies, so that each
// holder's limit is respected.
//
// For example, with the queue A B C D and two permits each, the blocker of D is B.
//
// The error is [skiff.ErrLeaseEnded] if the caller's own key is gone.
func (l *Lock) blocker(ctx context.Context, prefix []byte, permits int) (blockerKey []byte, err error) {
	return l.blockerIn(ctx, l.queue, prefix, permits)
}

// blockerIn returns the queue entry that blocks the caller, or nil if the caller holds the lock;
// see Lock.blocker. It reads through queue, whose consistency level applies.
func (l *Lock) blockerIn(
	ctx context.Context, queue *skiff.DB, prefix []byte, permits int,
) (blockerKey []byte, err error) {
	err = iterateWithRetry(ctx, queue, l.throughOwnKey(l.head), func(it iterator.Iterator) error {
		blockerKey, err = l.findBlocker(it, prefix, permits)
		return err
	})
	return blockerKey, err
}

// throughOwnKey returns the range from start up to and including the caller's key.
func (l *Lock) throughOwnKey(start []byte) *util.Range {
	return &util.Range{Start: start, Limit: append(bytes.Clone(l.key), 0)}
}

// findBlocker walks backwards from the caller's key, which must be the iterator's last key, until
// it has passed as many entries as there are permits, and returns the key at which it stops. It
// returns nil if there are fewer entries: the caller then holds the lock. See [Lock.blocker].
func (l *Lock) findBlocker(it iterator.Iterator, prefix []byte, permits int) (blockerKey []byte, err error) {
	// Fast path: the caller is at the head of the queue. Former holders leave tombstones, which
	// First skips several times as fast as Prev.
	if it.First() && bytes.Equal(it.Key(), l.key) {
		return nil, nil
	}

	if belongsTo(it.Key(), prefix) {
		l.head = bytes.Clone(it.Key())
	}
	if !it.Last() || !bytes.Equal(it.Key(), l.key) {
		return nil, cmp.Or(it.Error(), skiff.ErrLeaseEnded)
	}

	ahead := 0 // entries seen so far, going backwards from the caller
	for it.Prev() {
		if !belongsTo(it.Key(), prefix) {
			continue
		}
		e, err := decodeEntry(it.Value())
		if err != nil {
			return nil, err
		}

		permits = min(permits, e.permits)
		ahead++
		if ahead >= permits {
			return bytes.Clone(it.Key()), it.Error()
		}
	}
	return nil, it.Error()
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

// awaitChange waits until blockerKey is no longer the queue entry that blocks the caller. It
// returns the new blocker, or nil if the caller holds the lock. It watches only the keys from
// blockerKey up to the caller's key, so a release wakes only as many waiters as there are permits.
//
// If the blocker was the first entry, too few entries remain to keep the caller out. The caller then
// acquires the lock without a read.
func (l *Lock) awaitChange(ctx context.Context, prefix []byte, permits int, blockerKey []byte) ([]byte, error) {
	for commit, err := range l.queue.Watch(ctx, l.throughOwnKey(blockerKey), skiff.AfterVersion(l.seen)) {
		if errors.Is(err, skiff.ErrCompacted) { // the node was offline for too long
			l.seen = 0
			return l.blocker(ctx, prefix, permits)
		}
		if errors.Is(err, skiff.ErrRejected) && !errors.Is(err, skiff.ErrDenied) { // too many watches
			return l.poll(ctx, prefix, permits)
		}
		if err != nil {
			return nil, err
		}

		deletes := func(key []byte) bool {
			return slices.ContainsFunc(commit.Changes, func(c skiff.Change) bool {
				return c.Deleted && bytes.Equal(c.Key, key)
			})
		}
		next := blockerKey
		switch {
		case l.seen == 0: // the watch does not return earlier changes
			next, err = l.blocker(ctx, prefix, permits)
		case deletes(l.key):
			return nil, skiff.ErrLeaseEnded
		case deletes(blockerKey) && (bytes.Equal(blockerKey, l.head) || deletes(lease.HandoverKey(blockerKey))):
			return nil, nil
		case len(commit.Changes) > 0:
			next, err = l.blockerOptimistic(ctx, prefix, permits)
		}

		l.seen = commit.Version
		if err != nil || !bytes.Equal(next, blockerKey) {
			return next, err
		}
	}
	return nil, ctx.Err()
}

// poll returns the caller's blocker after a second or two, for a caller that cannot get a watch. The
// jitter spreads the reads of callers that were refused together.
func (l *Lock) poll(ctx context.Context, prefix []byte, permits int) (blockerKey []byte, err error) {
	if !syncutil.Sleep(ctx, time.Second+rand.N(time.Second)) {
		return nil, errs.ContextCause(ctx)
	}
	l.seen = 0
	return l.blocker(ctx, prefix, permits)
}
