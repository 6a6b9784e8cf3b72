package skiff

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/kv/txn"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/statemachine/indexing"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// Transaction is an explicit transaction with the methods of *leveldb.Transaction. New code should
// use [DB.Update], which retries after a conflict.
//
// Unlike in goleveldb, a Transaction takes no lock. It reads from a snapshot taken when it was
// opened, and sees its own writes. Commit applies the writes atomically. Commit fails with
// [ErrConflict] if a key that the transaction has read, or any key in a range that it has iterated
// over, was written or deleted after the snapshot. This makes transactions serializable. A
// Transaction is safe for concurrent use.
type Transaction struct {
	db      *DB // the handle that opened the transaction
	space   keyspace.Space
	writeDB *DB // supplies the write options: db, or the argument of Tx.WithDB
	*sharedTxn
}

// sharedTxn is the state shared by all handles of a transaction. For OpenTransaction, the leak
// tracker discards the transaction when sharedTxn becomes unreachable. Methods therefore call
// runtime.KeepAlive while they use txn.
type sharedTxn struct {
	txn           *txn.Transaction
	commitOptions *commitOptions
	managed       bool // run by Update or View, which also release its iterators
	guard         leakGuard
	tableRows     rememberedRows

	mayRestart     bool                      // see txnRunner.mayRestart
	awaitedIndexes []indexing.Index          // by earlier attempts
	indexWait      atomic.Pointer[indexWait] // see Tx.restartAfter

	iteratorErrors uncheckedErrors // iterator failures that the caller has not seen; they fail the commit
}

// uncheckedErrors tracks a transaction's iterators that failed without the caller calling Error
// afterwards. Such a caller has mistaken the failure for the end of the range.
type uncheckedErrors struct {
	mu     sync.Mutex
	failed map[*keyspace.Iterator]error
}

// add records the error of an iterator, if it has failed.
func (u *uncheckedErrors) add(it *keyspace.Iterator, err error) {
	if err == nil || err == leveldb.ErrIterReleased {
		return
	}

	u.mu.Lock()
	defer u.mu.Unlock()
	if u.failed == nil {
		u.failed = map[*keyspace.Iterator]error{}
	}
	u.failed[it] = err
}

// markChecked forgets an iterator's error, because the caller has called Error.
func (u *uncheckedErrors) markChecked(it *keyspace.Iterator) {
	u.mu.Lock()
	defer u.mu.Unlock()
	delete(u.failed, it)
}

// err returns one of the iterator errors that the application has not checked, or nil.
func (u *uncheckedErrors) err() error {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, err := range u.failed {
		return err
	}
	return nil
}

// OpenTransaction opens a transaction. The caller must commit or discard it.
func (db *DB) OpenTransaction() (*Transaction, error) {
	if err := db.checkWritable(); err != nil {
		return nil, err
	}

	v, err := db.openView()
	if err != nil {
		return nil, db.wrap(db.ctx, "open transaction", err)
	}

	tr := db.newTransaction(v, db.limits.Reads)
	tr.guard = guardAgainstLeak(&db.handle.leaks, tr.sharedTxn, "a transaction", tr.txn.Discard)
	return tr, nil
}

// newTransaction returns a transaction that reads from v, and releases v when it finishes.
// maxReadSet limits its read set in bytes; a read-only transaction passes 0.
func (db *DB) newTransaction(v txn.View, maxReadSet int) *Transaction {
	// The leak guard discards a transaction after its sharedTxn has been garbage collected, and
	// keeps the txn.Transaction alive until then. That object points to options. So options must
	// not be a part of sharedTxn, which would then never be collected.
	options := &commitOptions{commitGoal: db.commitGoal}
	database := committer{transactor: transactor{db}, options: options}
	shared := &sharedTxn{txn: txn.New(database, v, maxReadSet, db.maxWriteSet()), commitOptions: options}
	return &Transaction{db: db, space: db.space, writeDB: db, sharedTxn: shared}
}

// maxWriteSet returns how many bytes a transaction may buffer with the handle's conditions. They can
// give it the higher limit of [DB.Owners].
func (db *DB) maxWriteSet() int {
	fencing, _ := db.fencingConditions() // the commit reports any error
	return db.limits.MaxOpsSize(fencing)
}

// Get returns the value of key as the transaction sees it, or
// leveldb.ErrNotFound. The caller owns the value.
func (tr *Transaction) Get(key []byte, ro *opt.ReadOptions) ([]byte, error) {
	defer runtime.KeepAlive(tr)
	value, err := tr.txn.Get(tr.space.Name(key), ro)
	return value, tr.db.wrap(tr.db.ctx, "get in transaction", err)
}

// GetMany returns the values of keys as the transaction sees them, in the order of the keys. An
// absent key gives nil; an empty value does not. Each key joins the read set, as with Get. If one key
// cannot be read, GetMany returns only that error. The caller owns the values.
//
// A client needs one round trip for each 4,096 keys, 60 KiB of keys or 1 MiB of values.
func (tr *Transaction) GetMany(keys ...[]byte) ([][]byte, error) {
	defer runtime.KeepAlive(tr)
	values, err := tr.txn.GetMany(tr.space.Names(keys))
	return values, tr.db.wrap(tr.db.ctx, "get many", err)
}

// Has reports whether key exists in the transaction.
func (tr *Transaction) Has(key []byte, ro *opt.ReadOptions) (bool, error) {
	defer runtime.KeepAlive(tr)
	_, err := tr.txn.Get(tr.space.Name(key), ro)
	if err == leveldb.ErrNotFound {
		return false, nil
	}
	return err == nil, tr.db.wrap(tr.db.ctx, "has in transaction", err)
}

// NewIterator returns an iterator over the keys in slice, or over all keys if slice is nil. The
// iterator sees the transaction's current state, but no later writes, not even the transaction's
// own. The range that it visits is added to the read set. The caller must release it. As in
// goleveldb, it stays valid after Commit or Discard.
func (tr *Transaction) NewIterator(slice *util.Range, ro *opt.ReadOptions) iterator.Iterator {
	return tr.wrapIterator(tr.txn.NewIterator(tr.space.Range(slice), ro))
}

// NewKeyIterator is like [Transaction.NewIterator], but returns keys only; see [Tx.NewKeyIterator].
func (tr *Transaction) NewKeyIterator(slice *util.Range, ro *opt.ReadOptions) iterator.Iterator {
	return tr.wrapIterator(tr.txn.NewKeyIterator(tr.space.Range(slice), ro)).withoutValues()
}

// wrapIterator adapts an iterator of tr.txn to the transaction's key space.
func (tr *Transaction) wrapIterator(internal iterator.Iterator) *dbIterator {
	guarded := !tr.managed // Update and View release their iterators, so those cannot leak
	it := tr.db.newIterator(tr.space, internal, guarded)
	it.iteratorErrors = &tr.iteratorErrors
	return it
}

// Put sets the value of key. Until the commit, the write is visible only within the transaction.
//
// Once the transaction's writes exceed [Limits.MaxBatchSize], the error is [ErrTooLarge], and so is
// that of all later writes and of the commit. A write counts until its key is written again. A call
// that exceeds a limit by itself is refused too, but leaves the transaction as it was.
func (tr *Transaction) Put(key, value []byte, wo *opt.WriteOptions) error {
	return tr.write(command.Op{Key: tr.space.Name(key), Value: value})
}

// Delete removes key. Until the commit, the deletion is visible only within the transaction.
func (tr *Transaction) Delete(key []byte, wo *opt.WriteOptions) error {
	return tr.write(command.Op{Key: tr.space.Name(key), Kind: command.OpDelete})
}

// Write adds a batch to the transaction.
func (tr *Transaction) Write(b *leveldb.Batch, wo *opt.WriteOptions) error {
	if b == nil || b.Len() == 0 {
		return nil // even after Commit or Discard, as in goleveldb
	}

	ops, err := opsOf(b, tr.space)
	if err != nil {
		return tr.db.wrap(tr.db.ctx, "write in transaction", withCause(ErrNotApplied, err))
	}
	return tr.write(ops...)
}

// write checks the size of the operations, and buffers them until the commit.
func (tr *Transaction) write(ops ...command.Op) error {
	defer runtime.KeepAlive(tr)
	// In a finished transaction, ErrTransactionDone takes precedence over ErrTooLarge.
	if err := tr.db.limits.Check(command.Write{Ops: ops}); err != nil && !tr.txn.Done() {
		return tr.db.tooLargeError("write in transaction", err)
	}
	return tr.wrap("write in transaction", tr.commitOptions.write(tr, ops))
}

// wrap is like DB.wrap, but also names the limit that the transaction has exceeded.
func (tr *Transaction) wrap(op string, err error) error {
	switch err {
	case txn.ErrReadSetTooLarge:
		return tr.db.tooLargeError(op, tr.db.limits.ReadSetError())
	case txn.ErrWriteSetTooLarge:
		return tr.db.tooLargeError(op, tr.db.limits.WriteSetError())
	}
	return tr.db.wrap(tr.db.ctx, op, err)
}

// Commit applies the transaction's writes atomically. The transaction is finished afterwards,
// whatever the result. In addition to the errors of [DB.Write], Commit returns:
//   - [ErrConflict] if data that the transaction read has changed since.
//   - [ErrTooLarge] if the read set exceeds [Limits.MaxReadSet], or the writes [Limits.MaxBatchSize].
//   - [ErrNotApplied] if a read failed. In a transaction without writes, only a failed iterator
//     counts, and only if its Error method was not called afterwards.
func (tr *Transaction) Commit() error {
	if err := tr.db.checkOpen(); err != nil {
		return err
	}
	defer runtime.KeepAlive(tr)
	tr.guard.stop()

	if iteratorErr := tr.iteratorErrors.err(); iteratorErr != nil && !tr.txn.Done() {
		// The caller has mistaken a failed iteration for the end of the range.
		tr.txn.Discard()
		return tr.db.wrap(tr.db.ctx, "commit", withCause(ErrNotApplied, iteratorErr))
	}

	return tr.wrap("commit", tr.txn.Commit())
}

// Discard aborts the transaction. It may be called more than once, and after Commit.
func (tr *Transaction) Discard() {
	tr.guard.stop()
	tr.txn.Discard()
	runtime.KeepAlive(tr)
}

// transactor adapts a DB to the interfaces through which package txn opens views and takes retry
// locks. committer adds the commit.
type transactor struct{ db *DB }

func (t transactor) Context() context.Context { return t.db.callContext() }
func (t transactor) Writable() error          { return t.db.checkWritable() }

func (t transactor) View(ctx context.Context) (txn.View, error) {
	return awaitView(ctx, t.db.backend, LinearizableReads)
}

// commitOp is the [Error.Op] of a transaction's commit.
const commitOp = "commit"

func (t transactor) Wrap(op string, err error) error { return t.db.wrap(t.db.ctx, op, err) }

// LockKey waits until the caller is first in the leader's queue for a key, in which conflicting
// transactions take turns to retry. UnlockKey leaves the queue.
func (t transactor) LockKey(ctx context.Context, key []byte) (id uint64, err error) {
	return t.db.backend.LockKey(ctx, key)
}

func (t transactor) UnlockKey(ctx context.Context, id uint64) { t.db.backend.UnlockKey(ctx, id) }

// Tx is the transaction that [DB.Update] and [DB.View] pass to their callback. It reads from a
// snapshot of the database, taken at its first read, and sees its own writes. It is safe for
// concurrent use. After the callback has returned, its methods return [ErrTransactionDone].
//
// The first read waits for the snapshot, so it can fail on a node too, for example without a quorum.
// All later reads from the snapshot then fail. Update and View return that failure, whatever the
// callback returns.
type Tx struct {
	tr       *Transaction
	readOnly bool
}

// Get returns the value of key, or leveldb.ErrNotFound. The caller owns the value.
func (tx *Tx) Get(key []byte) ([]byte, error) { return tx.tr.Get(key, nil) }

// GetMany returns the values of several keys; see [Transaction.GetMany].
func (tx *Tx) GetMany(keys ...[]byte) ([][]byte, error) { return tx.tr.GetMany(keys...) }

// Has reports whether key exists.
func (tx *Tx) Has(key []byte) (bool, error) { return tx.tr.Has(key, nil) }

// NewIterator returns an iterator over the keys in slice, or over all keys if slice is nil. The
// iterator sees the transaction's current state, but no later writes, not even the transaction's
// own. A loop may therefore write while it iterates. Release the iterator after use; otherwise it
// is released when the callback returns.
func (tx *Tx) NewIterator(slice *util.Range) iterator.Iterator { return tx.tr.NewIterator(slice, nil) }

// NewKeyIterator is like [Tx.NewIterator], but returns keys only; see [DB.NewKeyIterator]. The read
// set is the same, so a change to the value of a visited key is a conflict too.
func (tx *Tx) NewKeyIterator(slice *util.Range) iterator.Iterator {
	return tx.tr.NewKeyIterator(slice, nil)
}

// Put sets the value of key. In a [DB.View] the error is leveldb.ErrReadOnly. Once the transaction's
// writes exceed [Limits.MaxBatchSize], it is [ErrTooLarge], as for [Transaction.Put].
func (tx *Tx) Put(key, value []byte) error {
	if tx.readOnly {
		return leveldb.ErrReadOnly
	}
	return tx.tr.Put(key, value, nil)
}

// Delete removes key. In a [DB.View] the error is leveldb.ErrReadOnly.
func (tx *Tx) Delete(key []byte) error {
	if tx.readOnly {
		return leveldb.ErrReadOnly
	}
	return tx.tr.Delete(key, nil)
}

// Update runs fn in a read-write transaction and commits it. On a conflict, it calls fn again in a
// new transaction, until ctx is done. It also retries if a client loses its node. fn must therefore
// have no side effects except through tx.
//
// # Isolation
//
// Transactions are strictly serializable: the result is as if they had run one at a time, and a
// transaction that starts after another has returned is ordered after it. This also holds with
// [StaleReads] (see [DB.WithConsistency]): if fn reads outdated data, it is retried. The exception
// is a transaction that writes nothing, which is only as fresh as a stale read.
//
// Update uses optimistic concurrency control, without locks. The transaction records the keys and
// ranges that fn reads, up to [Limits.MaxReadSet]. The commit is one log entry, which is applied
// only if nothing in this read set has changed. A transaction that writes nothing needs no read
// set, and may read any amount of data. Reads through db or a cache are not in the read set.
//
// # Contention
//
// If fn reads a key through tx and writes it through db, it conflicts with itself on every attempt.
// A slow fn can also starve while faster writers keep changing the keys that it reads. Update
// reports both causes in a warning, and in the error that it returns when ctx is done. To avoid
// starvation, do the slow work before Update, or make all writers of these keys take a lock.
//
// Transactions that conflict on the same key, or on the first key of the same range, queue up and
// retry one at a time. Each takes one read and one commit, so a hot key allows a few hundred
// transactions per second on a fast network. For a busier counter, use one key per process and sum
// the keys when reading, or write events with [DB.Append] and let one process count them.
//
// The queue does not guarantee fairness; docs/performance.md lists the exceptions. A
// transaction that only reads the key queues after its second conflict. So do all transactions
// while their retries only read it, as with a timestamp that is renewed when it is old. A call that
// is still queued when a tenth of its time is left makes one attempt out of turn. So give ctx a
// deadline that comes before the caller cancels it. Otherwise an overloaded key commits nothing.
//
// A client can have 1,024 open snapshots, iterators and transactions. At that limit, the first
// read waits for a free slot. It fails if no slot is freed for [DialOptions.RequestTimeout].
//
// # Errors
//
// If fn returns an error, nothing is applied, and Update returns that error unchanged, unless fn got
// no snapshot; see [Tx]. If fn panics, nothing is applied, and the panic propagates. If an iterator
// failed and fn returns nil without having called its Error method since, Update returns
// [ErrNotApplied] with the iterator's error. If ctx is done after a conflict, the error is
// [ErrConflict] with the context's cause. It replaces an error of fn that wraps that cause, if the
// program can avoid the conflict, and then says how.
//
// Other errors are the same as for [DB.Write]. Update does not retry after [ErrUnknownOutcome];
// [DB.Resolve] reports whether the last attempt was applied.
func (db *DB) Update(ctx context.Context, fn func(tx *Tx) error) error {
	if err := db.checkWritable(); err != nil {
		return err
	}
	return db.runTransaction(ctx, txnRunner{op: "update", fn: fn, mayRestart: true})
}

// UpdateVersioned is [DB.Update], and also returns the new version of the written keys, for example
// for an ETag or for Wait of package cache. No other write to these keys has the same version. The
// version is 0 if fn wrote nothing, and after any error but [ErrNotEverywhere].
func (db *DB) UpdateVersioned(ctx context.Context, fn func(tx *Tx) error) (version uint64, err error) {
	err = db.Update(ctx, func(tx *Tx) error {
		tx.tr.commitOptions.version = &version
		return fn(tx)
	})
	if err != nil && !errors.Is(err, ErrNotEverywhere) {
		return 0, err
	}
	return version, err
}

// View runs fn in a read-only transaction on one snapshot of the database. If a client loses its
// node, View calls fn again, until ctx is done. An error from fn is returned unchanged, unless fn
// got no snapshot; see [Tx]. If an iterator failed and fn returns nil without having called its
// Error method, View returns the iterator's error. A client with too many open transactions waits,
// as in [DB.Update].
func (db *DB) View(ctx context.Context, fn func(tx *Tx) error) error {
	return db.runTransaction(ctx, txnRunner{op: "view", readOnly: true, fn: fn})
}
