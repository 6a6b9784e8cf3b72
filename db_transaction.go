package skiff

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/kv/txn"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// Transaction has the methods of *leveldb.Transaction. New code uses [DB.Update], which retries
// after a conflict.
//
// Unlike goleveldb's, a Transaction takes no lock. It reads a snapshot from the time when it was
// opened, with its own writes on top, and applies its writes atomically at Commit. Commit fails
// with [ErrConflict] if a key that the transaction has read, or any key in a range that its
// iterators have covered, was written or deleted since; that makes transactions serializable. A
// Transaction is safe for concurrent use.
type Transaction struct {
	db      *DB // has begun the transaction
	space   keyspace.Space
	options *DB // of writes through this handle: db, or that of Tx.WithDB
	*sharedTxn
}

// sharedTxn is shared by the handles of a transaction. That of OpenTransaction is discarded when
// it becomes unreachable, so methods keep their receiver alive while they use txn.
type sharedTxn struct {
	txn      *txn.Transaction
	commit   *commitOptions
	managed  bool // by Update or View, which also release its iterators
	guard    guard
	failures uncheckedErrors
}

// uncheckedErrors has the errors of a transaction's iterators whose Error method was not called
// after they failed. The caller has taken such a failure for the end of the range.
type uncheckedErrors struct {
	mu     sync.Mutex
	failed map[*keyspace.Iterator]error
}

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

func (u *uncheckedErrors) checked(it *keyspace.Iterator) {
	u.mu.Lock()
	defer u.mu.Unlock()
	delete(u.failed, it)
}

// err returns one of the errors, nil if there is none.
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
	if err := db.writable(); err != nil {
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

func (db *DB) newTransaction(v txn.View, maxReadSet int) *Transaction {
	// Not a part of sharedTxn: txn refers to it, and must not keep a leaked transaction reachable.
	options := &commitOptions{commit: db.commit}
	shared := &sharedTxn{txn: txn.New(committer{transactor{db}, options}, v, maxReadSet), commit: options}
	return &Transaction{db, db.space, db, shared}
}

// Get returns the value of key as the transaction sees it, or
// leveldb.ErrNotFound. The caller owns the value.
func (tr *Transaction) Get(key []byte, ro *opt.ReadOptions) ([]byte, error) {
	defer runtime.KeepAlive(tr)
	value, err := tr.txn.Get(tr.space.Name(key), ro)
	return value, tr.db.wrap(tr.db.ctx, "get in transaction", err)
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

// NewIterator returns an iterator over the keys in slice, or over all keys if it is nil, as the
// transaction sees them now. It does not see later writes, also not those of the transaction. The
// range that it has covered becomes a part of the read set. The caller must release it. It stays
// valid after the end of the transaction, as in goleveldb.
func (tr *Transaction) NewIterator(slice *util.Range, ro *opt.ReadOptions) iterator.Iterator {
	it := tr.db.newIterator(tr.space, tr.txn.NewIterator(tr.space.Range(slice), ro), !tr.managed)
	it.failures = &tr.failures
	return it
}

// Put sets the value of key. Only the transaction sees it before the commit.
func (tr *Transaction) Put(key, value []byte, wo *opt.WriteOptions) error {
	return tr.write(command.Op{Key: tr.space.Name(key), Value: value})
}

// Delete removes key. Only the transaction sees it before the commit.
func (tr *Transaction) Delete(key []byte, wo *opt.WriteOptions) error {
	return tr.write(command.Op{Key: tr.space.Name(key), Kind: command.OpDelete})
}

// Write adds a batch to the transaction.
func (tr *Transaction) Write(b *leveldb.Batch, wo *opt.WriteOptions) error {
	if b == nil || b.Len() == 0 {
		return nil // even after the end, as in goleveldb
	}
	ops, err := opsOf(b, tr.space)
	if err != nil {
		return tr.db.wrap(tr.db.ctx, "write in transaction", withCause(ErrNotApplied, err))
	}
	return tr.write(ops...)
}

func (tr *Transaction) write(ops ...command.Op) error {
	defer runtime.KeepAlive(tr)
	if err := tr.db.limits.Check(command.Write{Ops: ops}); err != nil && !tr.txn.Done() {
		return tr.db.tooLarge("write in transaction", err)
	}
	return tr.db.wrap(tr.db.ctx, "write in transaction", tr.commit.write(tr, ops))
}

// Commit applies the transaction's writes atomically and ends it, whatever the result. It returns
// [ErrConflict] if something that the transaction has read was changed since, [ErrTooLarge] if the
// read set is larger than [Limits.MaxReadSet], and [ErrNotApplied] if a read has failed; without
// writes, only if that was an iterator whose Error was not called afterwards. Other errors are those of [DB.Write].
func (tr *Transaction) Commit() error {
	if err := tr.db.ok(); err != nil {
		return err
	}
	defer runtime.KeepAlive(tr)
	tr.guard.stop()
	if failed := tr.failures.err(); failed != nil && !tr.txn.Done() {
		tr.txn.Discard()
		return tr.db.wrap(tr.db.ctx, "commit", withCause(ErrNotApplied, failed))
	}
	err := tr.txn.Commit()
	if err == txn.ErrReadSetTooLarge {
		return tr.db.tooLarge("commit", tr.db.limits.ReadTooMuch())
	}
	return tr.db.wrap(tr.db.ctx, "commit", err)
}

// Discard ends the transaction without applying anything. It may be called more than once, and
// after Commit.
func (tr *Transaction) Discard() {
	tr.guard.stop()
	tr.txn.Discard()
	runtime.KeepAlive(tr)
}

// transactor gives transactions what they need of a DB.
type transactor struct{ db *DB }

func (t transactor) Context() context.Context { return t.db.callContext() }
func (t transactor) Writable() error          { return t.db.writable() }

func (t transactor) View(ctx context.Context) (txn.View, error) {
	return awaitView(ctx, t.db.backend, LinearizableReads)
}

// commitOp is the operation of a transaction's write, in errors.
const commitOp = "commit"

func (t transactor) Wrap(op string, err error) error { return t.db.wrap(t.db.ctx, op, err) }

func (t transactor) TakeTurn(ctx context.Context, name []byte) (id uint64, err error) {
	return t.db.backend.TakeTurn(ctx, name)
}

func (t transactor) EndTurn(ctx context.Context, id uint64) { t.db.backend.EndTurn(ctx, id) }

// Tx is the transaction that [DB.Update] and [DB.View] pass to their function. It reads a snapshot
// of the database, with its own writes on top. It is safe for concurrent use. After the function
// has returned, its methods return [ErrTransactionDone].
type Tx struct {
	tr       *Transaction
	readOnly bool
}

// Get returns the value of key, or leveldb.ErrNotFound. The caller owns the value.
func (tx *Tx) Get(key []byte) ([]byte, error) { return tx.tr.Get(key, nil) }

// Has reports whether key exists.
func (tx *Tx) Has(key []byte) (bool, error) { return tx.tr.Has(key, nil) }

// NewIterator returns an iterator over the keys in slice, or over all keys if it is nil, as the
// transaction sees them now. It does not see later writes, also not those of the transaction, so a
// loop may write while it iterates. Release it after use; it ends with the transaction at the
// latest.
func (tx *Tx) NewIterator(slice *util.Range) iterator.Iterator { return tx.tr.NewIterator(slice, nil) }

// Put sets the value of key. In a [DB.View] the error is leveldb.ErrReadOnly.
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

// Update runs fn in a read-write transaction and commits it. Transactions are strictly
// serializable: the result is as if they had run one after the other, and a transaction that begins
// after another has returned comes after it. With [StaleReads] (see [DB.WithConsistency]) that
// still holds, but fn may read old data, and is then retried; a transaction that writes nothing is
// only as recent as a stale read.
//
// Update uses optimistic concurrency control, without locks. The transaction records which keys fn
// reads, and which ranges its iterators cover, up to [Limits.MaxReadSet]. The commit is one log
// entry. When a node applies it, it checks that nothing in the read set has changed. On a conflict
// nothing is applied, and Update retries fn in a new transaction until ctx ends. It also retries
// when a client has lost the node that served it. So fn must have no side effects but through tx. If it
// writes through db what it has read, it conflicts with itself each time. A slow fn can also starve
// while faster writers keep changing what it reads. A warning and the error at the end of ctx name
// both causes.
//
// Transactions that conflict on the same key, or on the first key of the same range, are retried
// one after the other, in the order of their arrival. Each takes as long as a read and a commit, so
// a key allows a few hundred of them per second on a fast network. For counters with more
// increments, use one key per process and sum them up when reading, or write events with
// [DB.Append] and let one process count them.
//
// If fn returns nil although an iterator has failed, and has not called its Error method
// afterwards, the error is [ErrNotApplied] with the iterator's.
//
// A client can have 1,024 snapshots, iterators and transactions open. Beyond that, Update waits
// while others keep closing. If none closes for [DialOptions.RequestTimeout], it fails.
//
// If fn returns an error, nothing is applied, and Update returns that error unchanged. If fn
// panics, nothing is applied, and the panic continues. If ctx ends after a conflict, the error is
// [ErrConflict] with the cause of the end. Other errors are those of [DB.Write]. After
// [ErrUnknownOutcome] Update does not retry; [DB.Resolve] returns whether the last attempt was
// applied. A transaction that writes nothing has no read set, and may read any amount of data.
func (db *DB) Update(ctx context.Context, fn func(tx *Tx) error) error {
	if err := db.writable(); err != nil {
		return err
	}
	return db.run(ctx, attempts{op: "update", fn: fn})
}

// View runs fn in a read-only transaction, which reads one snapshot of the database. It retries fn,
// until ctx ends, when a client has lost the node that served it. It returns an error of fn
// unchanged. If fn returns nil without having called Error on an iterator that has failed, View
// returns the iterator's error. A client with too many open transactions waits as in [DB.Update].
func (db *DB) View(ctx context.Context, fn func(tx *Tx) error) error {
	return db.run(ctx, attempts{op: "view", readOnly: true, fn: fn})
}

// attempts runs the transactions of one Update or View, until one of them succeeds.
type attempts struct {
	db       *DB
	op       string
	readOnly bool
	fn       func(*Tx) error

	failed int   // number of attempts that have to be repeated
	reason error // of the last one: ErrConflict or ErrViewLost
	turn   txn.Turn
	own    txn.OwnConflicts
}

// conflictRetry begins with about the duration of a commit, and grows to that of a dozen.
var conflictRetry = session.RetryPolicy{Wait: 4 * time.Millisecond}

// run makes attempts until one of them needs no repetition, or ctx ends.
func (db *DB) run(ctx context.Context, a attempts) error {
	a.db = db.WithContext(ctx)
	a.turn = txn.NewTurn(transactor{a.db}, &db.handle.crowds)
	defer a.turn.End()
	a.db.applied = a.turn.End // others need not wait until the commit is everywhere
	for ; ; a.failed++ {
		again, err := a.attempt()
		if !again {
			return err
		}
		a.reason = err
		hadTurn, wait := a.turn.Held(), a.failed
		if a.turn.Take(a.db.ctx, err) {
			if !hadTurn {
				continue
			}
			wait = 0 // another transaction ignored the turn, or the read was stale
		}
		if conflictRetry.Pause(a.db.ctx, wait, nil) != nil {
			return a.gaveUp()
		}
	}
}

// attempt runs fn in a transaction. It returns again if the transaction has to be repeated.
func (a *attempts) attempt() (again bool, err error) {
	tx, err := a.begin()
	if err != nil {
		return false, a.unlessGivenUp(err)
	}
	defer tx.tr.txn.Close() // also iterators that fn has not released
	written, err := a.call(tx)
	lost := tx.tr.txn.LostView()
	switch {
	case lost != nil: // whatever fn returned
		return true, lost
	case err != nil && a.own.Err() != nil:
		return false, a.unlessGivenUp(err) // most of the time passes in such a function, and it ends with ctx
	case err != nil:
		return false, err
	case a.readOnly:
		return false, tx.tr.failures.err()
	}
	if err := a.turn.Needed(tx.tr.txn); err != nil {
		return true, err
	}
	err = tx.tr.Commit()
	if errors.Is(err, ErrConflict) {
		if a.own.Conflicted(tx.tr.txn, written) {
			a.db.handle.warn(a.own.Err(), "an Update keeps conflicting")
		}
		return true, err
	}
	return false, a.unlessGivenUp(err)
}

// call runs fn. After a conflict, it also returns what was written through the DB meanwhile. Others may have committed something, too;
// during a turn that is rare.
func (a *attempts) call(tx *Tx) (written *txn.OwnWatch, err error) {
	written = &txn.OwnWatch{Commits: a.turn.Held()}
	if a.failed > 0 && !a.readOnly {
		a.db.handle.own.Watch(written)
		defer a.db.handle.own.End(written)
	}
	return written, a.fn(tx)
}

func (a *attempts) begin() (*Tx, error) {
	maxReadSet := a.db.limits.Reads
	if a.readOnly {
		maxReadSet = 0 // nothing will be checked
	}
	if err := a.db.ok(); err != nil {
		return nil, err
	}
	v, err := awaitView(a.db.ctx, a.db.backend, a.db.consistency)
	if err == nil {
		tr := a.db.newTransaction(v, maxReadSet)
		tr.managed = true
		return &Tx{tr, a.readOnly}, nil
	}
	if !a.readOnly && !protocol.IsLevelDB(err) {
		err = beforeWrite(err)
	}
	return nil, a.db.wrap(a.db.ctx, a.op, err)
}

// unlessGivenUp returns err. If err only says that ctx has ended, and an earlier attempt failed, it
// returns the reason of that instead.
func (a *attempts) unlessGivenUp(err error) error {
	if a.failed > 0 && a.db.ctx.Err() != nil && errors.Is(err, contextError(a.db.ctx)) && !errors.Is(err, ErrUnknownOutcome) && !errors.Is(err, ErrNotEverywhere) {
		return a.gaveUp()
	}
	return err
}

// gaveUp returns the error of the last attempt, with the reason why there is no further one.
func (a *attempts) gaveUp() error {
	cause := errs.Foreign(fmt.Errorf("given up: %w", contextError(a.db.ctx)))
	if own := a.own.Err(); own != nil {
		cause = errs.Foreign(fmt.Errorf("given up: %w; %w", contextError(a.db.ctx), own))
	}
	e := &Error{Op: a.op, Node: a.db.backend.Node(), Kind: ErrConflict, Err: cause}
	switch {
	case errors.Is(a.reason, ErrConflict):
	case a.readOnly:
		e.Kind = ErrViewLost
	default:
		e.Kind, e.Err = ErrNotApplied, withCause(ErrViewLost, cause)
	}
	e.Err = errs.MatchContext(a.db.ctx, e.Err)
	return e
}
