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
	key   string
}

// Holders yields the holders of a lock in the order in which they acquired it, first the current
// list and then a new list after each change. In an election, the only holder is the leader. The
// sequence stops after yielding an error, which includes ctx's error when ctx is done.
func Holders(ctx context.Context, db *skiff.DB, name string) iter.Seq2[[]Holder, error] {
	return func(yield func([]Holder, error) bool) {
		f := holderWatcher{queue: queueOf(db), prefix: prefixOf(name)}
		for err := skiff.ErrCompacted; errors.Is(err, skiff.ErrCompacted); { // the node was offline for too long
			if err = f.follow(ctx, yield); err != nil && !errors.Is(err, skiff.ErrCompacted) {
				yield(nil, err)
			}
		}
	}
}

// holderWatcher tracks the holders of a lock.
type holderWatcher struct {
	queue  *skiff.DB
	prefix []byte
	begun  bool
	last   []Holder
}

// follow yields the holders after each change. It returns nil if the caller leaves the loop.
func (f *holderWatcher) follow(ctx context.Context, yield func([]Holder, error) bool) error {
	first := true
	for commit, err := range f.queue.Watch(ctx, util.BytesPrefix(f.prefix)) {
		if err != nil {
			return err
		}
		if !first && len(commit.Changes) == 0 {
			continue
		}
		first = false
		now, err := holders(ctx, f.queue, f.prefix)
		if err != nil {
			return err
		}
		if f.begun && slices.EqualFunc(now, f.last, func(a, b Holder) bool { return a.key == b.key }) {
			continue // only the waiters have changed
		}
		if f.begun, f.last = true, now; !yield(now, nil) {
			return nil
		}
	}
	return ctx.Err()
}

func holders(ctx context.Context, queue *skiff.DB, prefix []byte) (now []Holder, err error) {
	err = read(ctx, queue, util.BytesPrefix(prefix), func(it iterator.Iterator) error {
		now, err = firstHolders(it, prefix)
		return err
	})
	return now, err
}

func firstHolders(it iterator.Iterator, prefix []byte) (now []Holder, err error) {
	for places := math.MaxInt; it.Next(); {
		if !belongsTo(it.Key(), prefix) {
			continue
		}
		e, err := decodeEntry(it.Value())
		if err != nil {
			return nil, err
		}
		if places = min(places, e.places); len(now) >= places {
			break
		}
		now = append(now, Holder{e.value, string(it.Key())})
	}
	return now, it.Error()
}
