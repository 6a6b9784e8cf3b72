package leveldb

import (
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// activeIterator is an iterator of the active machine. Many programs never call Error, and take a
// failed move for the end of the range. So each move counts as a read; see activeMember.read.
type activeIterator struct {
	iterator.Iterator
	a             *activeMember
	inTransaction bool
}

// openIterator opens an iterator of a database, snapshot or transaction.
func (a *activeMember) openIterator(r Reader, slice *util.Range, ro *opt.ReadOptions) iterator.Iterator {
	var it iterator.Iterator
	err := a.read(func() error {
		it = r.NewIterator(slice, ro)
		return it.Error()
	})
	if it == nil {
		return iterator.NewEmptyIterator(err)
	}

	_, inTransaction := r.(*skiff.Transaction)
	return activeIterator{Iterator: it, a: a, inTransaction: inTransaction}
}

// move runs step, and reports whether the iterator is at a key.
func (it activeIterator) move(step func() bool) bool {
	atKey := false
	err := it.a.read(func() error {
		switch atKey = step(); {
		case atKey:
			return nil
		case it.inTransaction: // it would take a call of Error for a check by the program
			it.a.examineFailure(nil)
			return nil
		}
		return it.Iterator.Error() // also reports damage to the node
	})
	return atKey && err == nil
}

func (it activeIterator) First() bool { return it.move(it.Iterator.First) }
func (it activeIterator) Last() bool  { return it.move(it.Iterator.Last) }
func (it activeIterator) Next() bool  { return it.move(it.Iterator.Next) }
func (it activeIterator) Prev() bool  { return it.move(it.Iterator.Prev) }

func (it activeIterator) Seek(key []byte) bool {
	return it.move(func() bool { return it.Iterator.Seek(key) })
}

func (it activeIterator) Valid() bool  { return !it.a.refuses() && it.Iterator.Valid() }
func (it activeIterator) Error() error { return it.a.read(it.Iterator.Error) }
