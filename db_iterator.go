package skiff

import (
	"runtime"

	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// dbIterator is the iterator that DB, Snapshot and Transaction return.
//
// The leak tracker can release it as soon as it is unreachable, even during its last method call.
// Each method therefore keeps the receiver alive until its call on keys has returned. Slices from
// Key and Value stay valid after the release, because they are copies that are never reused.
type dbIterator struct {
	keys     *keyspace.Iterator
	db       *DB
	keysOnly bool // hides values, which local iterators and older nodes still return
	guard    leakGuard
	failures *uncheckedErrors // nil outside a transaction
}

// newIterator wraps an iterator over prefixed keys, and strips the key space prefix. If guarded is
// set, the leak tracker releases the iterator when it becomes unreachable. Iterators of [DB.Update]
// and [DB.View] need no guard, because their transaction releases them.
func (db *DB) newIterator(space keyspace.Space, names iterator.Iterator, guarded bool) *dbIterator {
	it := &dbIterator{keys: space.Iterator(names), db: db}
	if guarded {
		it.guard = guardAgainstLeak(&db.handle.leaks, it, "an iterator", names.Release)
	}
	return it
}

func (it *dbIterator) withoutValues() *dbIterator {
	it.keysOnly = true
	return it
}

func (it *dbIterator) First() bool          { return it.moved(it.keys.First()) }
func (it *dbIterator) Last() bool           { return it.moved(it.keys.Last()) }
func (it *dbIterator) Next() bool           { return it.moved(it.keys.Next()) }
func (it *dbIterator) Prev() bool           { return it.moved(it.keys.Prev()) }
func (it *dbIterator) Seek(key []byte) bool { return it.moved(it.keys.Seek(key)) }

func (it *dbIterator) moved(ok bool) bool {
	if !ok && it.failures != nil {
		it.failures.add(it.keys, it.keys.Error())
	}
	runtime.KeepAlive(it)
	return ok
}

func (it *dbIterator) Valid() bool {
	valid := it.keys.Valid()
	runtime.KeepAlive(it)
	return valid
}

func (it *dbIterator) Key() []byte {
	key := it.keys.Key()
	runtime.KeepAlive(it)
	return key
}

func (it *dbIterator) Value() []byte {
	if it.keysOnly {
		return nil
	}
	value := it.keys.Value()
	runtime.KeepAlive(it)
	return value
}

func (it *dbIterator) Error() error {
	if it.failures != nil {
		it.failures.checked(it.keys)
	}
	err := it.keys.Error()
	runtime.KeepAlive(it)
	return err
}

func (it *dbIterator) SetReleaser(r util.Releaser) {
	it.keys.SetReleaser(r)
	runtime.KeepAlive(it)
}

func (it *dbIterator) Release() {
	it.guard.stop()
	it.keys.Release()
	runtime.KeepAlive(it)
}
