package skiff

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// This file has the steps of a write, in the order in which they run. Each step calls the next:
//
//  1. write chooses the context. Put, Delete and Write start here.
//  2. propose selects the handle's lease. Conditional writes and Append start here.
//  3. proposeAttached attaches the keys to their leases. A transaction's commit starts here,
//     because its keys can have different leases.
//  4. proposeWhile adds the conditions of DB.While, and the check for ErrTTLUnspecified.
//  5. submit checks the limits, and passes the write to the node or the client.
//  6. writeWithCommit runs only after DB.WithCommit, and waits for further replicas.
//
// In all steps, op names the operation in errors.

// write proposes a write under the handle's context, and discards its version.
func (db *DB) write(op string, w command.Write) error {
	ctx := db.callContext()
	_, err := db.propose(ctx, op, session.NewWrite(w))
	return err
}

// propose submits a write with the handle's options, and waits for its result.
func (db *DB) propose(ctx context.Context, op string, w *session.Write) (session.Receipt, error) {
	switch db.lease {
	case nil:
		return db.proposeAttached(ctx, op, w, nil)
	case noLease{}:
		return db.proposeWhile(ctx, op, w, false /* checksExpiry */)
	}
	return db.proposeAttached(ctx, op, w, []leasedOps{{provider: db.lease, ops: w.Ops}})
}

// proposeAttached proposes a write, and attaches the keys in leased to their leases. For the other
// keys, the caller has not chosen. If a pooled lease has expired, the write is retried with another.
// It ignores db.lease.
func (db *DB) proposeAttached(
	ctx context.Context, op string, w *session.Write, leased []leasedOps,
) (session.Receipt, error) {
	read, checksExpiry := db.unchosenRewrites(w.Write, leased)
	if len(leased) == 0 {
		return db.proposeWhile(ctx, op, w, checksExpiry)
	}

	var shortestTTL, lastAttempt time.Duration
	for {
		started := time.Now()
		attachments, err := db.currentLeases(ctx, leased, shortestTTL)
		if w.Token != nil && errors.Is(err, ErrNotApplied) { // an earlier attempt may have been applied
			err = session.UnknownOutcome(*w.Token, err)
		}
		if err != nil {
			return session.Receipt{}, db.wrap(ctx, op, err)
		}

		receipt, err := db.proposeWhile(ctx, op, withAttachments(w, attachments, read), checksExpiry)
		ended := endedLease(err, attachments)
		if ended < 0 {
			return receipt, err
		}
		if _, isFixed := leased[ended].provider.(fixedLease); isFixed {
			return receipt, &Error{Op: op, Node: db.backend.Node(), Err: ErrLeaseEnded}
		}
		db.handle.ttlLeases.Forget(attachments[ended].Lease)

		// A write that takes longer than its TTL, such as a large batch on a slow link, would outlast
		// every new lease too. One slow attempt may be an outage, so it takes two to raise the TTL.
		// An attempt that outlasts the raised TTL raises it further, so the loop ends.
		attempt := time.Since(started)
		shortestTTL = 2 * min(attempt, lastAttempt)
		lastAttempt = attempt
	}
}

// unchosenRewrites reports whether w puts a key that it has read, and that is not in leased. If so,
// the write needs command.ExpiryCheck, and read holds the keys that it has read.
func (db *DB) unchosenRewrites(w command.Write, leased []leasedOps) (read command.ReadSet, found bool) {
	chosen := 0
	for _, l := range leased {
		chosen += len(l.ops)
	}
	if chosen == len(w.Ops) || len(w.Conditions) == 0 && db.whileConditions == nil {
		return command.ReadSet{}, false
	}

	conditions := w.Conditions
	if fencing, _ := db.fencingConditions(); fencing != nil { // proposeWhile reports any error
		conditions = append(fencing, conditions...)
	}
	read = command.NewReadSet(conditions)

	unchosen := countRewrites(read, w.Ops)
	for _, l := range leased {
		unchosen -= countRewrites(read, l.ops)
	}
	if unchosen == 0 {
		return command.ReadSet{}, false
	}
	return read, true
}

func countRewrites(read command.ReadSet, ops []command.Op) (count int) {
	for _, op := range ops {
		if read.Rewrites(op) {
			count++
		}
	}
	return count
}

// proposeWhile proposes a write with the handle's [DB.While] conditions added, and optionally with
// command.ExpiryCheck.
func (db *DB) proposeWhile(
	ctx context.Context, op string, w *session.Write, checksExpiry bool,
) (session.Receipt, error) {
	if checksExpiry {
		w.Conditions = slices.Concat(w.Conditions, []command.Condition{command.ExpiryCheck})
	}
	if db.whileConditions == nil {
		return db.submit(ctx, op, w)
	}

	fencing, err := db.fencingConditions()
	if err != nil {
		return session.Receipt{}, db.wrap(ctx, op, err)
	}

	receipt, err := db.submit(ctx, op, withFencing(w, fencing))
	// conflict.Condition is the index of the condition that failed, and those of While come first.
	if conflict := conflictIn(err); conflict != nil && conflict.Condition < len(fencing) {
		err = &Error{Op: op, Node: db.backend.Node(), Kind: ErrConditionEnded, Err: conflict}
	}
	return receipt, err
}

// submit checks a complete write against the limits, sends it, and waits for its result.
func (db *DB) submit(ctx context.Context, op string, w *session.Write) (session.Receipt, error) {
	if err := db.checkWritable(); err != nil {
		return session.Receipt{}, err
	}
	if err := db.limits.Check(w.Write); err != nil {
		return session.Receipt{}, db.tooLargeError(op, err)
	}

	// The write may use a feature that older members cannot apply. The backend checks the minimum level.
	if level := db.levels.LowestFor(command.KindWrite, w.Write); level > command.MinLevel {
		if err := db.requireLevel(ctx, level); err != nil {
			return session.Receipt{}, db.wrap(ctx, op, err)
		}
	}

	w.Background = db.background
	w.Shared = session.SharedOf(ctx)
	write := db.backend.Write
	if db.commitGoal != nil {
		write = db.writeWithCommit // also waits for the replicas that WithCommit requires
	}
	receipt, err := write(ctx, w)
	if err == nil {
		isCommit := op == commitOp
		db.handle.directWrites.Record(isCommit, w.Ops) // lets Update detect conflicts with itself
	}
	return receipt, db.wrap(ctx, op, err)
}

// writeWithCommit applies a write, and waits until the replicas that [DB.WithCommit] requires have
// applied it too.
func (db *DB) writeWithCommit(ctx context.Context, w *session.Write) (session.Receipt, error) {
	if err := db.commitGoal.invalid; err != nil {
		return session.Receipt{}, withCause(ErrRejected, err)
	}

	needed, err := db.checkReachable(ctx)
	switch {
	case err != nil && w.Token != nil: // a retry (WithToken): an earlier attempt may have been applied
		return session.Receipt{}, session.UnknownOutcome(*w.Token, err)
	case err != nil:
		return session.Receipt{}, errorBeforeWrite(err)
	}

	w.Keep = true // the cluster retains the result, so that Resolve works after ErrNotEverywhere
	receipt, err := db.backend.Write(ctx, w)
	if err != nil {
		return receipt, err
	}
	if db.onApplied != nil {
		db.onApplied()
	}

	if err := db.awaitCommitLevel(ctx, receipt.Version, needed); err != nil {
		// The error carries a token for Resolve: the caller's own, or that of the retained result.
		if w.Token != nil {
			return receipt, session.NotEverywhere(*w.Token, err)
		}
		return receipt, session.NotEverywhere(receipt.Kept.Token, err)
	}

	if receipt.Kept != nil {
		receipt.Kept.Forget() // the level was reached, so the caller will not call Resolve
	}
	return receipt, nil
}

func (db *DB) tooLargeError(op string, err error) error {
	return &Error{Op: op, Node: db.backend.Node(), Kind: ErrTooLarge, Err: err}
}
