package txn

import (
	"cmp"
	"context"
	"errors"
	"sync"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/statemachine/overlay"
)

// ErrReadSetTooLarge means that the transaction has read more than its limit.
var ErrReadSetTooLarge = errors.New("read set too large")

// ErrWriteSetTooLarge means that the transaction has written more than its limit.
var ErrWriteSetTooLarge = errors.New("write set too large")

// View is a read-only snapshot of the state at one Raft log index.
type View interface {
	Get(ctx context.Context, key []byte, ro *opt.ReadOptions) (value []byte, version uint64, err error)
	// GetMany returns one result for each key.
	GetMany(ctx context.Context, keys [][]byte) ([]Versioned, error)
	Iterator(ctx func() context.Context, slice *util.Range, ro *opt.ReadOptions) VersionedIterator
	// Keys is like Iterator, for a caller that needs no values. The iterator may return values
	// anyway.
	Keys(ctx func() context.Context, slice *util.Range, ro *opt.ReadOptions) VersionedIterator
	// Version returns the index of the last log entry in the view.
	Version() (uint64, error)
	Release()
}

// Versioned is a value and the log index that wrote it. Version 0 means that the key is absent.
type Versioned struct {
	Value   []byte
	Version uint64
}

// GetEach implements View.GetMany with one Get for each key.
func GetEach(ctx context.Context, v View, keys [][]byte) (found []Versioned, err error) {
	found = make([]Versioned, len(keys))
	for i, key := range keys {
		if ctx.Err() != nil {
			return nil, errs.ContextError(ctx)
		}
		if found[i].Value, found[i].Version, err = v.Get(ctx, key, nil); err != nil && err != leveldb.ErrNotFound {
			return nil, err
		}
	}
	return found, nil
}

// VersionedIterator also returns the log index that wrote the current value.
type VersionedIterator interface {
	iterator.Iterator
	Version() uint64
	Expiry() int64 // see command.ExpiryLeased
}

// Database is the interface through which a transaction uses its database.
type Database interface {
	// Context returns the context for one call.
	Context() context.Context
	// Writable returns leveldb.ErrClosed if the database was closed, and leveldb.ErrReadOnly if it
	// accepts no writes.
	Writable() error
	// View opens a view that includes all writes that were acknowledged before the call.
	View(ctx context.Context) (View, error)
	// Propose applies a write atomically if its conditions hold.
	Propose(ctx context.Context, w command.Write) error
	// Wrap adds the operation's name, and the node that it ran on, to an error.
	Wrap(op string, err error) error
}

// Transaction is an optimistic transaction. All keys that it takes and returns are internal keys:
// they start with the prefix of their key space (see package keyspace). It is safe for concurrent
// use.
type Transaction struct {
	db   Database
	view View

	mu          sync.Mutex
	writes      *overlay.Overlay
	writeSize   int // of writes, in bytes
	maxWriteSet int
	tooLarge    bool    // writeSize has exceeded maxWriteSet
	reads       readSet // reads from view
	iterators   map[*txIterator]struct{}
	readErr     error // error of a read; the caller may have mistaken it for the end of a range
	done        bool

	journal [][]byte    // the written keys in order; nil before the first call of WritesSince
	states  map[any]any // see State
}

// New returns a transaction that reads from view. The transaction releases the view when it is
// committed or discarded. maxReadSet limits the read set, in bytes: each key, and each bound of a
// scanned range, counts as its length plus session.ReadOverhead. maxWriteSet limits the last write
// of each key, in bytes of session.Size.
func New(db Database, view View, maxReadSet, maxWriteSet int) *Transaction {
	return &Transaction{
		db:          db,
		view:        view,
		maxWriteSet: maxWriteSet,
		writes:      overlay.New(),
		iterators:   map[*txIterator]struct{}{},
		reads:       readSet{limit: maxReadSet},
	}
}

// Get returns the value of key as the transaction sees it, or leveldb.ErrNotFound. The caller owns
// the value.
func (t *Transaction) Get(key []byte, ro *opt.ReadOptions) ([]byte, error) {
	if value, written, err := t.ownWrite(key); written || err != nil {
		return value, err
	}

	value, version, err := t.view.Get(t.db.Context(), key, ro)
	failure := err // a missing key is a successful read, which is recorded with version 0
	if err == leveldb.ErrNotFound {
		failure = nil
	}
	if err := t.recordRead(failure, func(r *readSet) { r.addKey(string(key), version) }); err != nil {
		return nil, err
	}
	return value, err
}

// GetMany is like Get for several keys. The value of an absent key is nil.
func (t *Transaction) GetMany(keys [][]byte) ([][]byte, error) {
	values := make([][]byte, len(keys))
	var unwritten [][]byte
	var positions []int // of the unwritten keys in keys
	for i, key := range keys {
		switch value, written, err := t.ownWrite(key); {
		case written:
			values[i] = value
		case err != nil:
			return nil, err
		default:
			unwritten, positions = append(unwritten, key), append(positions, i)
		}
	}

	found, failure := t.view.GetMany(t.db.Context(), unwritten)
	err := t.recordRead(failure, func(r *readSet) {
		for i, f := range found {
			r.addKey(string(unwritten[i]), f.Version)
			if f.Version != 0 {
				values[positions[i]] = f.Value
			}
		}
	})
	if err = cmp.Or(err, failure); err != nil {
		return nil, err
	}
	return values, nil
}

// ownWrite returns the transaction's buffered write of key. written is false if the transaction has
// not written the key.
func (t *Transaction) ownWrite(key []byte) (value []byte, written bool, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.isDone() {
		return nil, false, errs.ErrTransactionDone
	}

	value, written, err = t.writes.Get(key)
	if written && err == nil {
		value = append([]byte{}, value...)
	}
	return value, written, err
}

// recordRead calls record to add a successful read to the read set, or remembers the read's
// failure. After the transaction has finished, it records nothing and returns ErrTransactionDone,
// because no write can depend on that read.
func (t *Transaction) recordRead(failure error, record func(*readSet)) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.done:
		return errs.ErrTransactionDone
	case failure == nil:
		record(&t.reads)
	case failure == leveldb.ErrIterReleased, errors.Is(failure, errs.ErrTransactionDone):
		// A released iterator has returned nothing.
	case t.readErr == nil || errors.Is(failure, errs.ErrViewLost):
		// Keep the first error, but prefer ErrViewLost, after which Update and View retry.
		t.readErr = failure
	}
	return nil
}

// NewIterator returns an iterator over the keys in r as the transaction sees them now: it does not
// see later writes of the transaction. The caller must release it. It stays valid after Commit and
// Discard, but not after Close.
func (t *Transaction) NewIterator(r *util.Range, ro *opt.ReadOptions) iterator.Iterator {
	return t.iterate(r, func() VersionedIterator { return t.view.Iterator(t.db.Context, r, ro) })
}

// NewKeyIterator is like NewIterator, but its values are unspecified.
func (t *Transaction) NewKeyIterator(r *util.Range, ro *opt.ReadOptions) iterator.Iterator {
	return t.iterate(r, func() VersionedIterator { return t.view.Keys(t.db.Context, r, ro) })
}

// iterate implements both. open returns an iterator over the range r of t.view.
func (t *Transaction) iterate(r *util.Range, open func() VersionedIterator) iterator.Iterator {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.isDone() {
		return iterator.NewEmptyIterator(t.iteratorDoneError())
	}

	it := newTxIterator(t, open(), r)
	t.iterators[it] = struct{}{}
	return t.writes.NewIterator(it, r) // merges the buffered writes over the snapshot
}

func (t *Transaction) iteratorDoneError() error {
	return t.db.Wrap("iterate in transaction", errs.ErrTransactionDone)
}

// removeIterator forgets a released iterator, so that Close need not invalidate it.
func (t *Transaction) removeIterator(it *txIterator) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.iterators, it)
}

// Write adds puts and deletes, which only the transaction sees before the commit. After
// ErrWriteSetTooLarge, all later writes and the commit fail too, so that a caller that ignores the
// error does not commit a part of its writes.
func (t *Transaction) Write(ops ...command.Op) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.isDone() {
		return errs.ErrTransactionDone
	}

	if !t.tooLarge {
		for _, op := range ops {
			t.buffer(op)
		}
		t.tooLarge = t.writeSize > t.maxWriteSet
	}
	if t.tooLarge {
		return ErrWriteSetTooLarge
	}
	return nil
}

// RaiseWriteLimit raises the limit of the write set to maxWriteSet, if it is lower.
func (t *Transaction) RaiseWriteLimit(maxWriteSet int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.maxWriteSet = max(t.maxWriteSet, maxWriteSet)
}

// buffer adds op to the write set, where it replaces any earlier write of its key.
func (t *Transaction) buffer(op command.Op) {
	if replaced, written, _ := t.writes.Get(op.Key); written {
		t.writeSize += len(op.Value) - len(replaced)
	} else {
		t.writeSize += session.Size(command.Write{Ops: []command.Op{op}})
	}

	if op.Kind == command.OpDelete {
		t.writes.Delete(op.Key)
	} else {
		t.writes.Put(op.Key, op.Value)
	}
	if t.journal != nil {
		t.journal = append(t.journal, op.Key)
	}
}

// Discard finishes the transaction without applying anything. It does nothing if the transaction is
// already finished.
func (t *Transaction) Discard() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.done {
		t.markDone()
	}
}

// Close discards the transaction, and also invalidates its iterators, which then return
// ErrTransactionDone.
func (t *Transaction) Close() {
	t.Discard()
	t.mu.Lock()
	defer t.mu.Unlock()
	for it := range t.iterators {
		it.releaseBase()
	}
	t.iterators = nil
}

// ViewLostError returns the error of a read that failed because a client has lost its snapshot on
// the node (errs.ErrViewLost), or nil if no read has failed in that way.
func (t *Transaction) ViewLostError() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if errors.Is(t.readErr, errs.ErrViewLost) {
		return t.readErr
	}
	return nil
}

// HasRead reports whether key is in the read set, by itself or inside a scanned range.
func (t *Transaction) HasRead(key []byte) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.reads.has(string(key))
}

// HasWritten reports whether the transaction has put or deleted key.
func (t *Transaction) HasWritten(key []byte) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, written, _ := t.writes.Get(key)
	return written
}

// HasPut reports whether the transaction has put key, and has not deleted it since.
func (t *Transaction) HasPut(key []byte) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, written, err := t.writes.Get(key)
	return written && err == nil
}

// HasWrites reports whether the transaction has put or deleted any key.
func (t *Transaction) HasWrites() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return !t.writes.Empty()
}

// Done reports whether the transaction was committed or discarded, or its database was closed.
func (t *Transaction) Done() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.isDone()
}

// isDone is Done for a caller that holds mu.
func (t *Transaction) isDone() bool { return t.done || t.db.Writable() == leveldb.ErrClosed }

func (t *Transaction) markDone() {
	t.done = true
	t.view.Release()
}
