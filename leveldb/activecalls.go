package leveldb

import (
	"errors"

	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// After the lock is lost, skiff.DB returns ErrClosed. The wrappers in this file do the same for
// iterators and transactions that were already open, and for the write that detects the loss.

// mapError returns ErrClosed in place of an error caused by the loss of the lock. If err is the
// first sign of the loss, mapError also handles the loss.
func (a *activeMember) mapError(err error) error {
	if errors.Is(err, skiff.ErrConditionEnded) { // the write was fenced: the lock is no longer held
		a.handleLockLoss()
		return ErrClosed
	}
	if errors.Is(err, skiff.ErrTransactionDone) && a.lost.Load() {
		return ErrClosed
	}
	return err
}

// write runs a write once the damageGate lets it pass. It returns ErrClosed if this machine has
// lost the database, or gives it up for a repair.
func (a *activeMember) write(do func() error) error {
	switch err := a.gate.pass(a.held.Context()); {
	case err == nil:
		return a.mapError(do())
	case errors.Is(err, errRepairable):
		a.resign(err)
		return ErrClosed
	case a.lost.Load() || a.held.Context().Err() != nil:
		return ErrClosed
	default:
		return err
	}
}

func (a *activeMember) Put(key, value []byte, wo *opt.WriteOptions) error {
	return a.write(func() error { return a.DB.Put(key, value, wo) })
}

func (a *activeMember) Delete(key []byte, wo *opt.WriteOptions) error {
	return a.write(func() error { return a.DB.Delete(key, wo) })
}

func (a *activeMember) Write(b *Batch, wo *opt.WriteOptions) error {
	return a.write(func() error { return a.DB.Write(b, wo) })
}

func (a *activeMember) NewIterator(slice *util.Range, ro *opt.ReadOptions) iterator.Iterator {
	return activeIterator{Iterator: a.DB.NewIterator(slice, ro), a: a}
}

func (a *activeMember) snapshot() (snapshot, error) {
	s, err := a.GetSnapshot()
	return activeSnapshot{s, a}, err
}

func (a *activeMember) transaction() (transaction, error) {
	tr, err := a.OpenTransaction()
	return activeTransaction{tr, a}, err
}

// activeSnapshot is a snapshot whose iterators stop once this machine has lost the database's lock.
type activeSnapshot struct {
	*skiff.Snapshot
	a *activeMember
}

func (s activeSnapshot) NewIterator(slice *util.Range, ro *opt.ReadOptions) iterator.Iterator {
	return activeIterator{Iterator: s.Snapshot.NewIterator(slice, ro), a: s.a}
}

// activeTransaction is a transaction that returns ErrClosed once this machine has lost the
// database's lock.
type activeTransaction struct {
	tr *skiff.Transaction
	a  *activeMember
}

func (t activeTransaction) Get(key []byte, ro *opt.ReadOptions) ([]byte, error) {
	value, err := t.tr.Get(key, ro)
	return value, t.a.mapError(err)
}

func (t activeTransaction) Has(key []byte, ro *opt.ReadOptions) (bool, error) {
	ret, err := t.tr.Has(key, ro)
	return ret, t.a.mapError(err)
}

func (t activeTransaction) NewIterator(slice *util.Range, ro *opt.ReadOptions) iterator.Iterator {
	return activeIterator{Iterator: t.tr.NewIterator(slice, ro), a: t.a, inTransaction: true}
}

func (t activeTransaction) Put(key, value []byte, wo *opt.WriteOptions) error {
	return t.a.mapError(t.tr.Put(key, value, wo))
}

func (t activeTransaction) Delete(key []byte, wo *opt.WriteOptions) error {
	return t.a.mapError(t.tr.Delete(key, wo))
}

func (t activeTransaction) Write(b *Batch, wo *opt.WriteOptions) error {
	return t.a.mapError(t.tr.Write(b, wo))
}

func (t activeTransaction) Commit() error {
	defer t.tr.Discard() // in case the commit is not attempted
	return t.a.write(t.tr.Commit)
}

func (t activeTransaction) Discard() { t.tr.Discard() }

// activeIterator stops and reports ErrClosed once the lock is lost.
type activeIterator struct {
	iterator.Iterator
	a             *activeMember
	inTransaction bool
}

// moved passes through the result of a move. The node learns of an iterator's corruption only in
// Error, which many programs never call, and the damageGate must know of it. A transaction does
// this itself, and would take the call for a check by the program.
func (it activeIterator) moved(ok bool) bool {
	if !ok && !it.inTransaction {
		_ = it.Iterator.Error()
	}
	return ok
}

func (it activeIterator) First() bool { return !it.a.lost.Load() && it.moved(it.Iterator.First()) }
func (it activeIterator) Last() bool  { return !it.a.lost.Load() && it.moved(it.Iterator.Last()) }
func (it activeIterator) Seek(key []byte) bool {
	return !it.a.lost.Load() && it.moved(it.Iterator.Seek(key))
}
func (it activeIterator) Next() bool  { return !it.a.lost.Load() && it.moved(it.Iterator.Next()) }
func (it activeIterator) Prev() bool  { return !it.a.lost.Load() && it.moved(it.Iterator.Prev()) }
func (it activeIterator) Valid() bool { return !it.a.lost.Load() && it.Iterator.Valid() }

func (it activeIterator) Error() error {
	if it.a.lost.Load() {
		return ErrClosed
	}
	return it.Iterator.Error()
}
