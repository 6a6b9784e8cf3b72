package txn

import (
	"sync"

	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"
)

// txIterator iterates over a transaction's view. Each move adds the interval between the old and
// the new position to the read set. An iterator that never moved has read nothing.
//
// The caller must not call Next after the last key, or Prev before the first; the overlay's iterator
// never does. That would record an interval without counting its keys, and could hide a deletion.
//
// It is not safe for concurrent use, except for releaseBase.
type txIterator struct {
	util.BasicReleaser
	t      *Transaction
	bounds interval // the range that the caller asked for

	mu           sync.Mutex // held during calls to base
	base         VersionedIterator
	baseReleased bool // base has been released

	valid      bool
	key, value []byte // owned by base
	lastKey    string // copy of the last valid key
	version    uint64
	err        error
}

// newTxIterator wraps base, an iterator over the range r of t's snapshot, so that each move is
// recorded in t's read set.
func newTxIterator(t *Transaction, base VersionedIterator, r *util.Range) *txIterator {
	return &txIterator{t: t, base: base, bounds: interval{lo: string(r.Start), hi: string(r.Limit)}}
}

// Each move names the key interval that it searches, and the step of the underlying iterator. The
// part of the interval that the move crosses is added to the transaction's read set.

func (it *txIterator) First() bool { return it.forward(it.bounds, iterator.Iterator.First) }
func (it *txIterator) Last() bool  { return it.backward(it.bounds, iterator.Iterator.Last) }

func (it *txIterator) Seek(key []byte) bool {
	ahead := it.bounds
	ahead.lo = max(ahead.lo, string(key))
	return it.forward(ahead, func(base iterator.Iterator) bool { return base.Seek(key) })
}

// Next searches from the current key to the upper bound. If the iterator is not on a key, it may
// cross any part of its bounds.
func (it *txIterator) Next() bool {
	ahead := it.bounds
	if it.valid {
		ahead.lo = it.lastKey
	}
	return it.forward(ahead, iterator.Iterator.Next)
}

// Prev searches from the current key back to the lower bound. If the iterator is not on a key, it
// may cross any part of its bounds.
func (it *txIterator) Prev() bool {
	behind := it.bounds
	if it.valid {
		behind.hi = it.lastKey
	}
	return it.backward(behind, iterator.Iterator.Prev)
}

// forward moves the iterator with step to the first key in ahead. It records the interval that it
// has crossed: the part of ahead before that key, or all of ahead if there is no key. The key
// itself is recorded separately.
func (it *txIterator) forward(ahead interval, step func(iterator.Iterator) bool) bool {
	if it.move(step) {
		ahead.hi = it.lastKey
	}
	return it.record(ahead)
}

// backward moves the iterator with step to the last key in behind. It records the interval from
// that key to the end of behind, or all of behind if there is no key.
func (it *txIterator) backward(behind interval, step func(iterator.Iterator) bool) bool {
	if it.move(step) {
		behind.lo = it.lastKey
	}
	return it.record(behind)
}

// move applies step to the underlying iterator, copies its state, and reports whether it is at a
// key.
func (it *txIterator) move(step func(iterator.Iterator) bool) bool {
	it.mu.Lock()
	defer it.mu.Unlock()
	if it.baseReleased {
		it.valid = false
		it.err = it.t.iteratorDoneError()
		return false
	}
	it.valid = step(it.base)
	it.key = it.base.Key()
	it.value = it.base.Value()
	it.version = it.base.Version()
	it.err = it.base.Error()
	if it.valid {
		it.lastKey = string(it.key)
	}
	return it.valid
}

// record adds the current key and the interval of the last move to the read set. It reports whether
// the iterator is at a key.
func (it *txIterator) record(seen interval) bool {
	_ = it.t.recordRead(it.err, func(r *readSet) { // the iterator may outlive the transaction
		if it.valid {
			r.addKey(it.lastKey, it.version)
		}
		r.addInterval(seen)
	})
	return it.valid
}

func (it *txIterator) Valid() bool   { return it.valid }
func (it *txIterator) Key() []byte   { return it.key }
func (it *txIterator) Value() []byte { return it.value }
func (it *txIterator) Error() error  { return it.err }

func (it *txIterator) Release() {
	it.releaseBase()
	it.t.removeIterator(it)
	it.BasicReleaser.Release()
}

// releaseBase releases the underlying iterator. Later moves fail with ErrTransactionDone.
func (it *txIterator) releaseBase() {
	it.mu.Lock()
	defer it.mu.Unlock()
	if !it.baseReleased {
		it.baseReleased = true
		it.base.Release()
	}
}
