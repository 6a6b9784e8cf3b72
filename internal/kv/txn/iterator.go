package txn

import (
	"sync"

	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"
)

// txIterator iterates over a transaction's view. Each move adds the interval between the old and
// the new position to the read set. An iterator that never moved has read nothing.
//
// It is not safe for concurrent use, except for releaseBase.
type txIterator struct {
	util.BasicReleaser
	t     *Transaction
	slice interval

	mu           sync.Mutex // held during calls to base
	base         VersionedIterator
	baseReleased bool // base has been released

	valid      bool
	key, value []byte // owned by base
	at         string // copy of the last valid key
	version    uint64
	err        error
}

func newTxIterator(t *Transaction, base VersionedIterator, r *util.Range) *txIterator {
	return &txIterator{t: t, base: base, slice: interval{lo: string(r.Start), hi: string(r.Limit)}}
}

func (it *txIterator) First() bool { return it.forward(it.slice, iterator.Iterator.First) }
func (it *txIterator) Last() bool  { return it.backward(it.slice, iterator.Iterator.Last) }

func (it *txIterator) Seek(key []byte) bool {
	ahead := it.slice
	ahead.lo = max(ahead.lo, string(key))
	return it.forward(ahead, func(base iterator.Iterator) bool { return base.Seek(key) })
}

// If the iterator is not positioned on a key, Next and Prev may cover the whole slice.

func (it *txIterator) Next() bool {
	ahead := it.slice
	if it.valid {
		ahead.lo = it.at
	}
	return it.forward(ahead, iterator.Iterator.Next)
}

func (it *txIterator) Prev() bool {
	behind := it.slice
	if it.valid {
		behind.hi = it.at
	}
	return it.backward(behind, iterator.Iterator.Prev)
}

// forward moves to the first key in ahead. The recorded interval excludes that key, which is
// recorded separately.
func (it *txIterator) forward(ahead interval, to func(iterator.Iterator) bool) bool {
	if it.move(to) {
		ahead.hi = it.at
	}
	return it.record(ahead)
}

// backward moves to the last key in behind.
func (it *txIterator) backward(behind interval, to func(iterator.Iterator) bool) bool {
	if it.move(to) {
		behind.lo = it.at
	}
	return it.record(behind)
}

func (it *txIterator) move(to func(iterator.Iterator) bool) bool {
	it.mu.Lock()
	defer it.mu.Unlock()
	if it.baseReleased {
		it.valid, it.err = false, it.t.iteratorDone()
		return false
	}
	it.valid = to(it.base)
	it.key, it.value, it.version, it.err = it.base.Key(), it.base.Value(), it.base.Version(), it.base.Error()
	if it.valid {
		it.at = string(it.key)
	}
	return it.valid
}

// record adds the current key and the interval of the last move to the read set.
func (it *txIterator) record(seen interval) bool {
	_ = it.t.recordRead(it.err, func(r *readSet) { // the iterator may outlive the transaction
		if it.valid {
			r.key(it.at, it.version)
		}
		r.interval(seen)
	})
	return it.valid
}

func (it *txIterator) Valid() bool   { return it.valid }
func (it *txIterator) Key() []byte   { return it.key }
func (it *txIterator) Value() []byte { return it.value }
func (it *txIterator) Error() error  { return it.err }

func (it *txIterator) Release() {
	it.releaseBase()
	it.t.forget(it)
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
