package storage

import (
	"sync"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// Snapshot is a read view of the store at one point in time. It is safe for concurrent use.
type Snapshot struct {
	store *Store

	mu        sync.RWMutex // read-locked while snap is in use, write-locked to release it
	snap      *leveldb.Snapshot
	abandoned bool   // the store has closed, and has released snap
	deletions uint64 // the store's count of deletions when the snapshot was opened
	writes    uint64 // valueCache.writes from before the snapshot was opened
	released  bool   // Release has been called
}

// Snapshot opens a read view of the store's current content.
func (s *Store) Snapshot() (*Snapshot, error) {
	if err := s.rlockIfOpen(); err != nil {
		return nil, err
	}
	defer s.mu.RUnlock()
	deletions := s.deletions.count.Load()
	writes := s.values.writes.Load() // first, so that isCurrent notices a write during GetSnapshot
	snap, err := s.db.GetSnapshot()
	if err != nil {
		return nil, err
	}
	v := &Snapshot{store: s, snap: snap, deletions: deletions, writes: writes}
	if !s.trackUnlessRetired(v) { // the store has been replaced, and may close at any time
		snap.Release()
		return nil, leveldb.ErrClosed
	}
	return v, nil
}

// rlockIfOpen read-locks v.mu, which the caller must unlock. If the store has closed, it returns
// leveldb.ErrClosed without the lock.
func (v *Snapshot) rlockIfOpen() error {
	v.mu.RLock()
	if v.abandoned {
		v.mu.RUnlock()
		return leveldb.ErrClosed
	}
	return nil
}

// Get returns a copy of a value and its version, or leveldb.ErrNotFound.
func (v *Snapshot) Get(key []byte, ro *opt.ReadOptions) ([]byte, uint64, error) {
	if err := v.rlockIfOpen(); err != nil {
		return nil, 0, err
	}
	defer v.mu.RUnlock()
	if keyspace.IsSystem(key) {
		return nil, 0, leveldb.ErrNotFound
	}
	v.store.countRead()
	if v.isCurrent() {
		// Check again after the lookup: meanwhile, another reader may have cached a newer value.
		if value, header, cached := v.store.values.get(key); cached && v.isCurrent() {
			return value, header.Version, nil
		}
	}
	value, header, err := v.store.splitGet(v.snap.Get(key, ro))
	if err == nil && !ro.GetDontFillCache() && v.isCurrent() {
		v.store.values.add(key, value, header, v.writes)
	}
	return value, header.Version, err
}

// isCurrent reports whether the snapshot still has the store's current content, and so may use the
// value cache. That ends when the next write begins. The caller holds v.mu.
func (v *Snapshot) isCurrent() bool {
	openedDuringWrite := v.writes%2 == 1
	return !v.released && !openedDuringWrite && v.store.values.writes.Load() == v.writes
}

// Has reports whether key exists.
func (v *Snapshot) Has(key []byte, ro *opt.ReadOptions) (bool, error) {
	if err := v.rlockIfOpen(); err != nil {
		return false, err
	}
	defer v.mu.RUnlock()
	if keyspace.IsSystem(key) {
		return false, nil
	}
	v.store.countRead()
	ret, err := v.snap.Has(key, ro)
	return ret, v.store.checkDamage(err)
}

// NewIterator returns an iterator over the range slice. A nil slice means all keys. The iterator
// stays valid after the snapshot is released.
func (v *Snapshot) NewIterator(slice *util.Range, ro *opt.ReadOptions) *Iterator {
	return v.newIterator(withoutSystem(slice), ro)
}

// newIterator is like NewIterator, but does not hide the system keys.
func (v *Snapshot) newIterator(stored *util.Range, ro *opt.ReadOptions) *Iterator {
	// Hold the store's lock too, so that it does not close before the iterator is tracked.
	if err := v.store.rlockIfOpen(); err != nil {
		return &Iterator{store: v.store, Iterator: iterator.NewEmptyIterator(err)}
	}
	defer v.store.mu.RUnlock()
	if err := v.rlockIfOpen(); err != nil {
		return &Iterator{store: v.store, Iterator: iterator.NewEmptyIterator(err)}
	}
	defer v.mu.RUnlock()
	it := &Iterator{store: v.store, Iterator: v.snap.NewIterator(stored, readOptions(ro))}
	v.store.track(it)
	return it
}

// Release releases the snapshot. It may be called twice. From then on, reads return
// leveldb.ErrSnapshotReleased.
func (v *Snapshot) Release() {
	v.mu.Lock()
	v.released = true
	if !v.abandoned {
		v.snap.Release()
	}
	v.mu.Unlock()
	v.store.untrack(v)
}

// abandon releases the snapshot because the store is closing. Later reads return leveldb.ErrClosed.
func (v *Snapshot) abandon() {
	v.mu.Lock()
	v.abandoned = true
	v.snap.Release()
	v.mu.Unlock()
}

// NewIterator returns an iterator over the store's current content in the range slice. A nil slice
// means all keys.
func (s *Store) NewIterator(slice *util.Range, ro *opt.ReadOptions) *Iterator {
	if err := s.rlockIfOpen(); err != nil {
		return &Iterator{store: s, Iterator: iterator.NewEmptyIterator(err)}
	}
	defer s.mu.RUnlock()
	it := &Iterator{store: s, Iterator: s.db.NewIterator(withoutSystem(slice), readOptions(ro))}
	if !s.trackUnlessRetired(it) { // the store has been replaced, and may close at any time
		it.Iterator.Release()
		return &Iterator{store: s, Iterator: iterator.NewEmptyIterator(leveldb.ErrClosed)}
	}
	return it
}

// Iterator iterates over keys, values and versions. Like goleveldb's iterators, it is not safe for
// concurrent use.
type Iterator struct {
	iterator.Iterator
	store *Store

	// key and value are the current pair as stored, or nil. goleveldb copies both out of its
	// blocks, so they stay valid after the store is closed. They are read without the lock, so that
	// a scan locks only once per key.
	key, value []byte

	plain    []byte // the current value if Value has decompressed it, and otherwise empty
	plainErr error  // why Value could not decompress a value

	// mu is held during calls of the goleveldb iterator, so that the store cannot close during a
	// call.
	mu        sync.Mutex
	abandoned bool // the store has closed, and has released the goleveldb iterator
	released  bool // Release has been called
	releaser  util.Releaser
}

// move moves the iterator, unless the store has closed.
func (it *Iterator) move(to func(iterator.Iterator) bool) bool {
	it.mu.Lock()
	defer it.mu.Unlock()
	moved := !it.abandoned && it.plainErr == nil && to(it.Iterator)
	it.key, it.value, it.plain = it.Iterator.Key(), it.Iterator.Value(), it.plain[:0]
	return moved
}

// First moves to the first key.
func (it *Iterator) First() bool { return it.move(iterator.Iterator.First) }

// Last moves to the last key.
func (it *Iterator) Last() bool { return it.move(iterator.Iterator.Last) }

// Next moves to the next key. It inlines move to avoid the indirect call, because scans call Next
// for every key.
func (it *Iterator) Next() bool {
	it.mu.Lock()
	defer it.mu.Unlock()
	moved := !it.abandoned && it.plainErr == nil && it.Iterator.Next()
	it.key, it.value, it.plain = it.Iterator.Key(), it.Iterator.Value(), it.plain[:0]
	return moved
}

// Prev moves to the previous key.
func (it *Iterator) Prev() bool { return it.move(iterator.Iterator.Prev) }

// Seek moves to the first key at or after key.
func (it *Iterator) Seek(key []byte) bool {
	return it.move(func(i iterator.Iterator) bool { return i.Seek(key) })
}

// Valid reports whether the iterator is at a key.
func (it *Iterator) Valid() bool {
	it.mu.Lock()
	defer it.mu.Unlock()
	return !it.abandoned && it.plainErr == nil && it.Iterator.Valid()
}

// Key returns the current key, which is valid until the next move.
func (it *Iterator) Key() []byte { return it.key }

// Value returns the current value, which is valid until the next move. It returns nil for a corrupt
// value, and Error then reports that.
func (it *Iterator) Value() []byte {
	if !hasHeader(it.value) {
		return nil
	}
	body, h := cutHeader(it.value)
	if !h.Compressed {
		return body
	}

	if len(it.plain) == 0 && it.plainErr == nil {
		plain, err := Decompress(it.plain, body)
		it.plain, it.plainErr = plain, it.store.checkDamage(err)
	}
	return it.plain
}

// ValueSize returns the length of Value, without decompressing it.
func (it *Iterator) ValueSize() int {
	if !hasHeader(it.value) {
		return 0
	}
	body, h := cutHeader(it.value)
	if !h.Compressed {
		return len(body)
	}

	size, _ := DecompressedSize(body) // a read of the value reports the damage
	return size
}

// Version returns the index of the log entry that wrote the value.
func (it *Iterator) Version() uint64 { return it.header().Version }

// Expiry returns [Header.Expiry] of the current key.
func (it *Iterator) Expiry() int64 { return it.header().Expiry }

// header returns the header of the current value, or zero if the iterator is not at a key.
func (it *Iterator) header() (h Header) {
	if hasHeader(it.value) {
		_, h = cutHeader(it.value)
	}
	return h
}

// Error returns the first error, leveldb.ErrClosed after the store has closed.
func (it *Iterator) Error() error {
	it.mu.Lock()
	defer it.mu.Unlock()
	switch {
	case it.abandoned: // also after Release
		return leveldb.ErrClosed
	case it.plainErr != nil:
		return it.plainErr
	case it.released:
		return it.Iterator.Error()
	}
	if it.Iterator.Valid() { // Value hides a value that is too short to have a version
		if err := checkHeader(it.Iterator.Value()); err != nil {
			return it.store.checkDamage(err)
		}
	}
	return it.store.checkDamage(it.Iterator.Error())
}

// Release releases the iterator. It may be called twice.
func (it *Iterator) Release() {
	it.mu.Lock()
	if it.released {
		it.mu.Unlock()
		return
	}
	it.released = true
	it.key, it.value, it.plain = nil, nil, nil
	if !it.abandoned {
		it.Iterator.Release()
	}
	releaser := it.releaser
	it.mu.Unlock()
	it.store.untrack(it)
	if releaser != nil {
		releaser.Release()
	}
}

// SetReleaser registers r to be released together with the iterator.
func (it *Iterator) SetReleaser(r util.Releaser) {
	it.mu.Lock()
	defer it.mu.Unlock()
	switch {
	case it.released:
		panic(util.ErrReleased)
	case it.releaser != nil && r != nil:
		panic(util.ErrHasReleaser)
	}
	it.releaser = r
}

// abandon releases the goleveldb iterator because the store is closing. From then on, Error returns
// leveldb.ErrClosed.
func (it *Iterator) abandon() {
	it.mu.Lock()
	defer it.mu.Unlock()
	if !it.released {
		it.abandoned = true
		it.Iterator.Release()
	}
}

// openViews returns the store's snapshots or iterators that have not been released.
func openViews[V view](s *Store) (open []V) {
	s.viewsMu.Lock()
	defer s.viewsMu.Unlock()
	for v := range s.views {
		if v, ok := v.(V); ok {
			open = append(open, v)
		}
	}
	return open
}
