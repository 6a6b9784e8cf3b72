package lock

import (
	"context"
	"errors"
	"iter"
	"math"
	"slices"

	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// Holder is a process that holds a lock.
type Holder struct {
	Value []byte // see [Options.Value]
	key   string // the holder's entry in the queue
}

// Holders yields the holders of a lock in the order in which they acquired it, first the current
// list and then a new list after each change. In an election, the only holder is the leader. The
// sequence stops after yielding an error, which includes ctx's error when ctx is done. Each list
// is from a linearizable read, whatever the read consistency of db.
func Holders(ctx context.Context, db *skiff.DB, name string) iter.Seq2[[]Holder, error] {
	return func(yield func([]Holder, error) bool) {
		watcher := holderWatcher{queue: queueOf(db), prefix: prefixOf(name)}
		err := watcher.follow(ctx, yield)
		for errors.Is(err, skiff.ErrCompacted) { // the node was offline for too long; start over
			err = watcher.follow(ctx, yield)
		}
		if err != nil {
			yield(nil, err)
		}
	}
}

// holderWatcher tracks the holders of a lock.
type holderWatcher struct {
	queue   *skiff.DB
	prefix  []byte
	yielded bool // last has been yielded; it may be empty
	last    []Holder
}

// follow yields the holders after each change. It returns nil if the caller leaves the loop.
func (w *holderWatcher) follow(ctx context.Context, yield func([]Holder, error) bool) error {
	isFirstEvent := true
	for commit, err := range w.queue.Watch(ctx, util.BytesPrefix(w.prefix)) {
		if err != nil {
			return err
		}
		if !isFirstEvent && len(commit.Changes) == 0 {
			continue // a progress notification; only the first one triggers the initial read
		}
		isFirstEvent = false

		holders, err := readHolders(ctx, w.queue, w.prefix)
		if err != nil {
			return err
		}
		if w.yielded && slices.EqualFunc(holders, w.last, func(a, b Holder) bool { return a.key == b.key }) {
			continue // only the waiters have changed
		}

		w.yielded = true
		w.last = slices.Clone(holders) // the caller may sort or filter its slice
		if !yield(holders, nil) {
			return nil
		}
	}
	return ctx.Err()
}

// readHolders returns the current holders of the lock whose queue has this key prefix.
func readHolders(ctx context.Context, queue *skiff.DB, prefix []byte) (holders []Holder, err error) {
	err = iterateWithRetry(ctx, queue, util.BytesPrefix(prefix), func(it iterator.Iterator) error {
		holders, err = firstHolders(it, prefix)
		return err
	})
	return holders, err
}

// firstHolders returns the entries at the head of the queue that hold the lock. Each entry has its
// caller's limit of concurrent holders (permits). An entry holds the lock if fewer entries precede
// it than the smallest limit among them and itself.
func firstHolders(it iterator.Iterator, prefix []byte) (holders []Holder, err error) {
	for permits := math.MaxInt; it.Next(); {
		if !belongsTo(it.Key(), prefix) {
			continue
		}
		e, err := decodeEntry(it.Value())
		if err != nil {
			return nil, err
		}

		permits = min(permits, e.permits)
		if len(holders) >= permits {
			break
		}
		holders = append(holders, Holder{Value: e.value, key: string(it.Key())})
	}
	return holders, it.Error()
}
