package skiff

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/kv/txn"
	"github.com/skiffdb/skiff/internal/statemachine/indexing"
)

// txnRunner holds the retry state of one call of Update or View.
type txnRunner struct {
	db       *DB
	op       string // names the call in errors
	readOnly bool
	fn       func(*Tx) error

	// mayRestart lets an index read end the attempt, and wait for unindexed rows; see Tx.restartAfter.
	// It is false for View, whose function runs only once on a node.
	mayRestart     bool
	awaitedIndexes []indexing.Index

	attempts      int
	retries       int               // number of attempts that needed a retry
	lastTxn       *txn.Transaction  // the last attempt
	lastErr       error             // why the last attempt failed: ErrConflict or ErrViewLost
	retryLock     txn.RetryLock     // the position in the per-key queue of conflicting transactions
	selfConflicts txn.SelfConflicts // counts conflicts with writes that fn itself made through the DB
}

// conflictBackoff is the delay before a retry. It starts at about the duration of one commit, and
// grows to about a dozen commits.
var conflictBackoff = session.RetryPolicy{Wait: 4 * time.Millisecond}

// runTransaction implements Update and View. It calls r.fn in new transactions until an attempt
// needs no retry, or ctx is done. After a conflict, the call takes the retry lock: it queues with
// the other transactions that conflict on the same key.
func (db *DB) runTransaction(ctx context.Context, r txnRunner) (err error) {
	if node, embedded := db.backend.(*local); embedded {
		begun := time.Now()
		defer func() { node.Counters.ReportIfSlowUpdate(ctx, begun, r.attempts, err) }()
	}

	r.db = db.WithContext(ctx)
	r.retryLock = txn.NewRetryLock(transactor{r.db}, &db.handle.hotKeys)
	defer r.retryLock.Release()
	// Let the next transaction in the key's queue run as soon as the commit is applied, even if this
	// call still waits for more replicas (see WithCommit).
	r.db.onApplied = r.retryLock.Release

	for {
		r.attempts++
		retry, err := r.attempt()
		if !retry {
			return err
		}

		if w, ok := errors.AsType[*indexWait](err); ok {
			r.retryLock.Release()
			r.awaitedIndexes = append(r.awaitedIndexes, w.index)
			w.wait(r.db.ctx)
			continue
		}

		r.lastErr = err
		if !r.waitForRetry() {
			return r.giveUpError()
		}
		r.retries++
	}
}

// waitForRetry waits until the next attempt may start. After a conflict on a key, it queues for
// that key's retry lock, so that conflicting transactions take turns. Otherwise it backs off. It
// returns false if the context is done during the backoff.
func (r *txnRunner) waitForRetry() bool {
	if unindexedConflict(r.lastErr) != nil && !r.retryLock.IsHeld() {
		// Readers of an index do not conflict with each other, so a queue would only serialize them.
		// An attempt needs a gap between two writes, so the backoff grows slowly: each eighth retry.
		return conflictBackoff.Pause(r.db.ctx, r.retries/8, nil) == nil
	}
	if r.retryLock.SkipOnce(r.lastTxn, r.lastErr) {
		return r.db.ctx.Err() == nil
	}

	failedDespiteLock := r.retryLock.IsHeld()
	backoffStep := r.retries
	ctx, cancel := r.queueContext()
	defer cancel()
	if r.retryLock.Acquire(ctx, r.lastErr) { // lastErr names the conflicting key
		if !failedDespiteLock {
			return true // waiting for the lock replaces the backoff
		}
		// A writer has bypassed the queue, or the read was stale. Other transactions wait for the
		// lock, so use the shortest backoff.
		backoffStep = 0
	}

	return conflictBackoff.Pause(r.db.ctx, backoffStep, nil) == nil
}

// queueContext bounds the wait for the retry lock. A turn that comes at the deadline is wasted, so
// a call leaves the queue once, in time for an attempt without the lock. For a client, the node
// does that; see protocol.WithDeadline.
func (r *txnRunner) queueContext() (context.Context, context.CancelFunc) {
	deadline, hasDeadline := r.db.ctx.Deadline()
	if _, embedded := r.db.backend.(*local); !embedded || !hasDeadline || r.retryLock.Failed() {
		return r.db.ctx, func() {}
	}
	return context.WithTimeout(r.db.ctx, time.Until(deadline)/10*9)
}

// attempt runs fn in one transaction, and commits it unless it is read-only. retry reports whether
// the transaction must be retried; err is then the reason.
func (r *txnRunner) attempt() (retry bool, err error) {
	view := &deferredView{db: r.db}
	tx, err := r.begin(view)
	if err != nil {
		return false, r.explainContextError(err)
	}
	r.lastTxn = tx.tr.txn
	defer tx.tr.txn.Close() // also releases iterators that fn has left open

	directWrites, fnErr := r.callFn(tx)
	if fnErr == nil && !tx.tr.txn.HasWrites() {
		_ = view.open() // an empty transaction may be a health check; seal returns the error
	}
	if err := view.seal(); err != nil { // fn could not read, so its result is meaningless
		return false, r.explainContextError(r.beginError(err))
	}
	if err := tx.tr.txn.ViewLostError(); err != nil {
		// The client has lost its snapshot during a read, so fn's result is meaningless.
		return true, err
	}
	if w := tx.tr.indexWait.Load(); w != nil {
		return true, w
	}

	switch {
	case fnErr != nil && r.lastingConflict() != nil:
		// If fn now fails because ctx is done, report with the timeout why the retries could not help.
		return false, r.explainContextError(fnErr)
	case fnErr != nil:
		return false, fnErr
	case r.readOnly:
		return false, tx.tr.iteratorErrors.err() // an iterator failure that fn has overlooked, or nil
	}
	return r.commit(tx, directWrites)
}

// commit commits one attempt, and asks for a retry after a conflict. directWrites holds the keys
// that were written through the DB, outside the transaction, while fn ran.
func (r *txnRunner) commit(tx *Tx, directWrites *txn.WriteRecorder) (retry bool, err error) {
	// If other transactions queue for a key that this one competes for, join their queue first. A commit
	// out of turn would make the transaction at the head of the queue fail.
	if err := r.retryLock.CheckHotKeys(tx.tr.txn); err != nil {
		return true, err
	}

	err = tx.tr.Commit()
	if !errors.Is(err, ErrConflict) {
		return false, r.explainContextError(err)
	}

	if warn := r.selfConflicts.RecordConflict(tx.tr.txn, directWrites); warn {
		r.db.handle.warn(r.selfConflicts.Err(), "Update keeps conflicting and retrying")
	}
	return true, err
}

// callFn runs fn. On a retry, it also records the keys that are written through the DB while fn
// runs. If fn has also read such a key through tx, it has probably caused its own conflict.
//
// Commits of other transactions are recorded only while this transaction holds the retry lock.
// Other callers then wait in the queue, so such a commit probably comes from a nested Update in fn.
func (r *txnRunner) callFn(tx *Tx) (directWrites *txn.WriteRecorder, err error) {
	directWrites = &txn.WriteRecorder{IncludeCommits: r.retryLock.IsHeld()}
	if r.retries > 0 && !r.readOnly {
		r.db.handle.directWrites.StartRecording(directWrites)
		defer r.db.handle.directWrites.StopRecording(directWrites)
	}
	return directWrites, r.fn(tx)
}

// begin returns the transaction for one attempt.
func (r *txnRunner) begin(view *deferredView) (*Tx, error) {
	maxReadSet := r.db.limits.Reads
	if r.readOnly {
		maxReadSet = 0 // a read-only transaction needs no read set
	}

	if err := r.db.checkOpen(); err != nil {
		return nil, err
	}
	if r.db.ctx.Err() != nil {
		return nil, r.beginError(contextError(r.db.ctx))
	}

	tr := r.db.newTransaction(view, maxReadSet)
	tr.managed = true
	tr.mayRestart = r.mayRestart && r.db.consistency != StaleReads // a stale read needs no quorum
	tr.awaitedIndexes = r.awaitedIndexes
	return &Tx{tr: tr, readOnly: r.readOnly}, nil
}

// beginError returns the error of a call whose view could not be opened.
func (r *txnRunner) beginError(err error) error {
	// Update must report a write outcome. goleveldb's errors stay unwrapped, for comparison with ==.
	if !r.readOnly && !protocol.IsLevelDB(err) {
		err = errorBeforeWrite(err)
	}
	return r.db.wrap(r.db.ctx, r.op, err)
}

// explainContextError replaces a plain context error with the reason why the previous attempt
// failed. It returns other errors, and all errors of the first attempt, unchanged.
func (r *txnRunner) explainContextError(err error) error {
	if r.retries == 0 || r.db.ctx.Err() == nil {
		return err
	}
	causedByContext := errors.Is(err, contextError(r.db.ctx))
	mayBeApplied := errors.Is(err, ErrUnknownOutcome) || errors.Is(err, ErrNotEverywhere)
	if causedByContext && !mayBeApplied {
		return r.giveUpError()
	}
	return err
}

// lastingConflict explains why earlier attempts have conflicted, if the program can avoid that: fn writes
// through the DB a key that it reads through tx, or reads an index that another writer lacks.
func (r *txnRunner) lastingConflict() error {
	return cmp.Or(r.selfConflicts.Err(), unindexedConflict(r.lastErr))
}

// giveUpError returns the error for a call whose context is done. It combines the reason why the
// last attempt failed with the context's cause.
func (r *txnRunner) giveUpError() error {
	// The context's cause may be the error of another write. Foreign hides that write's outcome.
	cause := errs.Foreign(fmt.Errorf("given up: %w", contextError(r.db.ctx)))
	if reason := r.lastingConflict(); reason != nil {
		cause = errs.Foreign(fmt.Errorf("given up: %w; %w", contextError(r.db.ctx), reason))
	}

	e := &Error{Op: r.op, Node: r.db.backend.Node(), Err: cause}
	switch {
	case errors.Is(r.lastErr, ErrConflict):
		e.Kind = ErrConflict
	case r.readOnly: // the only other reason for a retry is a lost view
		e.Kind = ErrViewLost
	default: // a lost view in Update, which must report a write outcome
		e.Kind = ErrNotApplied
		e.Err = withCause(ErrViewLost, cause)
	}

	e.Err = errs.ExplainTimeout(errs.MatchContext(r.db.ctx, e.Err), errs.ThisProcess)
	return e
}
