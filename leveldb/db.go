package leveldb

import (
	"sync"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"
)

// These types are aliases of goleveldb's.
type (
	Batch                   = leveldb.Batch
	BatchConfig             = leveldb.BatchConfig
	BatchReplay             = leveldb.BatchReplay
	DBStats                 = leveldb.DBStats
	ErrBatchCorrupted       = leveldb.ErrBatchCorrupted
	ErrInternalKeyCorrupted = leveldb.ErrInternalKeyCorrupted
	ErrManifestCorrupted    = leveldb.ErrManifestCorrupted
	Reader                  = leveldb.Reader
	Sizes                   = leveldb.Sizes
)

// These are goleveldb's errors. A replicated database returns them too.
var (
	ErrNotFound         = leveldb.ErrNotFound
	ErrReadOnly         = leveldb.ErrReadOnly
	ErrSnapshotReleased = leveldb.ErrSnapshotReleased
	ErrIterReleased     = leveldb.ErrIterReleased
	ErrClosed           = leveldb.ErrClosed
)

// MakeBatch returns an empty batch with a capacity of n bytes.
func MakeBatch(n int) *Batch { return leveldb.MakeBatch(n) }

// MakeBatchWithConfig returns an empty batch.
func MakeBatchWithConfig(config *BatchConfig) *Batch { return leveldb.MakeBatchWithConfig(config) }

// DB is a database: a goleveldb on this machine, or a handle on a cluster, see [Configure]. Its
// methods are goleveldb's. It is safe for concurrent use, and must be closed.
type DB struct {
	backend backend
}

// backend implements a DB. It is a local, a *member or an *activeMember.
type backend interface {
	Reader
	Has(key []byte, ro *opt.ReadOptions) (bool, error)
	Put(key, value []byte, wo *opt.WriteOptions) error
	Delete(key []byte, wo *opt.WriteOptions) error
	Write(batch *Batch, wo *opt.WriteOptions) error
	GetProperty(name string) (string, error)
	Stats(s *DBStats) error
	SizeOf(ranges []util.Range) (Sizes, error)
	CompactRange(r util.Range) error
	SetReadOnly() error
	Close() error

	snapshot() (snapshot, error)
	transaction() (transaction, error)
}

// local is a goleveldb on this machine.
type local struct{ *leveldb.DB }

func (l local) transaction() (transaction, error) { return l.OpenTransaction() }

func (l local) snapshot() (snapshot, error) {
	s, err := l.GetSnapshot()
	return &localSnapshot{Snapshot: s}, err
}

// localSnapshot is a goleveldb snapshot whose String is safe during and after Release. goleveldb's
// own takes no lock, and reads a field that Release sets to nil (leveldb/db_snapshot.go).
type localSnapshot struct {
	*leveldb.Snapshot
	mu       sync.Mutex
	released bool
}

func (s *localSnapshot) Release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.released = true
	s.Snapshot.Release()
}

func (s *localSnapshot) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.released {
		return "leveldb.Snapshot{released}"
	}
	return s.Snapshot.String()
}

// Get returns the value of key, or [ErrNotFound]. The caller owns the value.
func (db *DB) Get(key []byte, ro *opt.ReadOptions) (value []byte, err error) {
	return nonNilValue(db.backend.Get(key, ro))
}

// nonNilValue turns the nil value of an existing key into an empty slice. goleveldb returned an
// empty slice until 2021, and returns nil since. Importing Skiff upgrades goleveldb for some
// programs, such as users of cosmos-db, which treat nil as a missing key.
func nonNilValue(value []byte, err error) ([]byte, error) {
	if value == nil && err == nil {
		return []byte{}, nil
	}
	return value, err
}

// Has reports whether key exists.
func (db *DB) Has(key []byte, ro *opt.ReadOptions) (ret bool, err error) {
	return db.backend.Has(key, ro)
}

// Put sets the value of key.
func (db *DB) Put(key, value []byte, wo *opt.WriteOptions) error {
	return db.backend.Put(key, value, wo)
}

// Delete deletes key. It is no error if key does not exist.
func (db *DB) Delete(key []byte, wo *opt.WriteOptions) error { return db.backend.Delete(key, wo) }

// Write applies a batch atomically.
func (db *DB) Write(batch *Batch, wo *opt.WriteOptions) error { return db.backend.Write(batch, wo) }

// NewIterator returns an iterator over the keys in slice, or over all keys if it is nil, as they
// are at this moment. The caller must release it.
func (db *DB) NewIterator(slice *util.Range, ro *opt.ReadOptions) iterator.Iterator {
	return db.backend.NewIterator(slice, ro)
}

// GetSnapshot returns a snapshot of the database. The caller must release it.
func (db *DB) GetSnapshot() (*Snapshot, error) {
	s, err := db.backend.snapshot()
	if err != nil {
		return nil, err
	}
	return &Snapshot{s}, nil
}

// OpenTransaction opens a transaction. The caller must commit or discard it. In a local database,
// other writes block until then. In a cluster they do not, and Commit can fail with
// skiff.ErrConflict.
func (db *DB) OpenTransaction() (*Transaction, error) {
	t, err := db.backend.transaction()
	if err != nil {
		return nil, err
	}
	return &Transaction{t}, nil
}

// GetProperty returns a property of the goleveldb on this machine, such as "leveldb.stats".
func (db *DB) GetProperty(name string) (value string, err error) { return db.backend.GetProperty(name) }

// Stats fills s with statistics of the goleveldb on this machine.
func (db *DB) Stats(s *DBStats) error { return db.backend.Stats(s) }

// SizeOf estimates the size of ranges of keys, in bytes on this machine's disk.
func (db *DB) SizeOf(ranges []util.Range) (Sizes, error) { return db.backend.SizeOf(ranges) }

// CompactRange compacts a range of keys on this machine. The zero range means all keys.
func (db *DB) CompactRange(r util.Range) error { return db.backend.CompactRange(r) }

// SetReadOnly makes all later writes through this handle fail with [ErrReadOnly].
func (db *DB) SetReadOnly() error { return db.backend.SetReadOnly() }

// Close closes the database. In a cluster it also ends the calls that wait for the cluster, and
// stops this machine's member, which then no longer counts towards a quorum.
//
// With [ActiveOne], Close admits no new write, and gives those in flight a second to finish. A call
// that it interrupts or refuses blocks until a second after Close has returned, so that the program
// can exit first. Calls that begin after Close has returned fail at once.
func (db *DB) Close() error { return db.backend.Close() }

// Snapshot is a point-in-time view of the database. It is safe for concurrent use.
type Snapshot struct{ s snapshot }

type snapshot interface {
	Reader
	Has(key []byte, ro *opt.ReadOptions) (bool, error)
	Release()
	String() string
}

// Get returns the value of key in the snapshot, or [ErrNotFound]. The caller owns the value.
func (s *Snapshot) Get(key []byte, ro *opt.ReadOptions) (value []byte, err error) {
	return nonNilValue(s.s.Get(key, ro))
}

// Has reports whether key exists in the snapshot.
func (s *Snapshot) Has(key []byte, ro *opt.ReadOptions) (ret bool, err error) {
	return s.s.Has(key, ro)
}

// NewIterator returns an iterator over the keys in slice, or over all keys if it is nil. The caller
// must release it. The iterator stays valid after the snapshot's Release.
func (s *Snapshot) NewIterator(slice *util.Range, ro *opt.ReadOptions) iterator.Iterator {
	return s.s.NewIterator(slice, ro)
}

// Release releases the snapshot. All later calls return [ErrSnapshotReleased].
func (s *Snapshot) Release() { s.s.Release() }

// String describes the snapshot.
func (s *Snapshot) String() string { return s.s.String() }

// Transaction collects writes, and applies them atomically. It is safe for concurrent use.
type Transaction struct{ t transaction }

type transaction interface {
	Reader
	Has(key []byte, ro *opt.ReadOptions) (bool, error)
	Put(key, value []byte, wo *opt.WriteOptions) error
	Delete(key []byte, wo *opt.WriteOptions) error
	Write(b *Batch, wo *opt.WriteOptions) error
	Commit() error
	Discard()
}

// Get returns the value of key as the transaction sees it, or [ErrNotFound]. The caller owns the
// value.
func (tr *Transaction) Get(key []byte, ro *opt.ReadOptions) ([]byte, error) {
	return nonNilValue(tr.t.Get(key, ro))
}

// Has reports whether key exists in the transaction.
func (tr *Transaction) Has(key []byte, ro *opt.ReadOptions) (bool, error) { return tr.t.Has(key, ro) }

// NewIterator returns an iterator over the keys in slice, or over all keys if it is nil, as the
// transaction sees them at this moment. The caller must release it.
func (tr *Transaction) NewIterator(slice *util.Range, ro *opt.ReadOptions) iterator.Iterator {
	return tr.t.NewIterator(slice, ro)
}

// Put sets the value of key.
func (tr *Transaction) Put(key, value []byte, wo *opt.WriteOptions) error {
	return tr.t.Put(key, value, wo)
}

// Delete deletes key. It is no error if key does not exist.
func (tr *Transaction) Delete(key []byte, wo *opt.WriteOptions) error { return tr.t.Delete(key, wo) }

// Write adds a batch to the transaction.
func (tr *Transaction) Write(b *Batch, wo *opt.WriteOptions) error { return tr.t.Write(b, wo) }

// Commit applies all writes atomically. In a local database, a failed Commit can be retried. In a
// cluster, an error discards the transaction; after skiff.ErrConflict, retry with a new
// transaction.
func (tr *Transaction) Commit() error { return tr.t.Commit() }

// Discard rolls back the transaction. After Commit it has no effect.
func (tr *Transaction) Discard() { tr.t.Discard() }
