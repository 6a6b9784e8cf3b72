package database

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/problem"
	"github.com/skiffdb/skiff/internal/kv/commitlevel"
	"github.com/skiffdb/skiff/internal/kv/lease"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// Write applies a write of an in-process caller, see [session.Writer.Write].
func (h *Handle) Write(ctx context.Context, w *session.Write) (r session.Receipt, err error) {
	begun := time.Now()
	defer func() {
		h.Counters.countWrite(begun, err)
		h.Counters.reportIfSlowWrite(ctx, begun, w.Background, r.Version, err)
	}()

	if err := h.config.Life.Begin(); err != nil {
		if w.Token != nil {
			return r, session.UnknownOutcome(*w.Token, err) // an earlier attempt may have been applied
		}
		return r, errs.WithCause(errs.ErrNotApplied, err)
	}
	defer h.config.Life.Done()

	if err := h.admitWrite(ctx, w); err != nil {
		return r, err
	}

	r, err = h.Replica.Write(ctx, h.caller, w)
	if denial, ok := errors.AsType[*session.Denial](err); ok {
		err = cmp.Or(h.explainDenial(ctx, denial.Need), err)
	}
	if errors.Is(err, errs.ErrDenied) {
		h.RecordDenial(h.caller, err) // only counts and logs
	}
	return r, err
}

// admitWrite returns an error if this node must not propose the write of an in-process caller.
func (h *Handle) admitWrite(ctx context.Context, w *session.Write) error {
	if err := h.config.AwaitMinLevel(ctx); err != nil {
		return w.NotSent(err)
	}

	// A write with a retry token may already have been applied, and its result must be returned even
	// if the role has since been deleted.
	if w.Token != nil {
		return nil
	}

	// Reject unknown roles here: the replica keeps one session writer per set of roles, so this
	// limits their number.
	if err := h.May(ctx, access.AnyWriter); err != nil {
		return w.NotSent(err)
	}

	if changes, ok := w.AccessChanges(); ok {
		return h.checkAccessChange(changes)
	}
	return nil
}

// Submit makes one attempt to apply a remote client's command. writes is the number of writes in
// the command, for the metrics. The error is errs.ErrNotApplied or errs.ErrUnknownOutcome.
//
// counted means that a node's metrics already have a failure of these writes, so that a further error
// does not count. An error that does count carries problem.Counted.
func (h *Handle) Submit(ctx context.Context, cmd []byte, writes int, counted bool) (command.Result, error) {
	begun := time.Now()
	res, err := h.Replica.SendForClient(ctx, h.caller, cmd)
	if err != nil && ctx.Err() != nil {
		h.Replica.ClientGaveUp(writes)
	}

	exemptFromSlowLog := writes == 0 || command.IsInBackground(cmd)
	h.Counters.reportIfSlowWrite(ctx, begun, exemptFromSlowLog, res.Index, err)

	switch {
	case err == nil:
		h.Counters.countCommand(begun, writes, res, nil)
	case counted:
	case command.IsRegister(cmd): // the write for which the client opens a session fails too
		h.Counters.NotApplied.Add(1)
		err = problem.Mark(problem.Counted, err)
	case writes > 0:
		h.Counters.countCommand(begun, writes, res, err)
		err = problem.Mark(problem.Counted, err)
	}
	return res, err
}

// Level returns the cluster's feature level, see [replica.Replica.Level]. It needs no permission,
// like the retry with a token that may follow.
func (h *Handle) Level(ctx context.Context) (uint64, error) {
	ctx, done, err := h.config.Life.Enter(ctx)
	if err != nil {
		return 0, err
	}
	defer done()
	return h.Replica.Level(ctx)
}

// Resolve returns the result of an earlier write. Knowing the write's retry token is sufficient
// authorization.
func (h *Handle) Resolve(ctx context.Context, token session.Token) (session.Receipt, error) {
	if err := h.config.Life.Begin(); err != nil {
		return session.Receipt{}, session.UnknownOutcome(token, err)
	}
	defer h.config.Life.Done()
	return h.Replica.Resolve(ctx, token)
}

// Reached reports whether a write has reached a commit level: whether the members that the request
// asks for, beyond Raft's quorum, have applied it. See [replica.Replica.Reached].
func (h *Handle) Reached(ctx context.Context, r commitlevel.Request) (commitlevel.Reply, error) {
	if err := h.May(ctx, access.Any); err != nil {
		return commitlevel.Reply{}, err
	}

	ctx, done, err := h.config.Life.Enter(ctx)
	if err != nil {
		return commitlevel.Reply{}, err
	}
	defer done()
	return h.Replica.Reached(ctx, r)
}

// LockKey blocks until the caller holds the advisory retry lock for a key. Transactions that
// conflict on the key use the lock to retry one at a time, see package keyqueue.
func (h *Handle) LockKey(ctx context.Context, key []byte) (id uint64, err error) {
	// The lock delays other callers, so it requires the permission to read the key.
	if err := h.May(ctx, access.Key(access.Read, key)); err != nil {
		return 0, err
	}

	ctx, done, err := h.config.Life.Enter(ctx)
	if err != nil {
		return 0, err
	}
	defer done()
	return h.Replica.LockKey(ctx, key)
}

// UnlockKey releases a retry lock that LockKey has acquired.
func (h *Handle) UnlockKey(ctx context.Context, id uint64) {
	if h.config.Life.Begin() == nil {
		defer h.config.Life.Done()
		h.Replica.UnlockKey(ctx, id)
	}
}

// Lease sends a lease request to the leader. Any caller that knows a lease's ID may use the lease,
// so listing the IDs requires the admin permission.
func (h *Handle) Lease(ctx context.Context, q lease.Request) (lease.Reply, error) {
	need := access.Any
	switch {
	case q.Op == lease.List:
		need = access.Administration
	case keyspace.Extension(keyspace.LockExtension).Has(q.Name):
		need = access.Key(access.Write, q.Name) // the append would be denied too, but without naming the role
	case q.Op == lease.Grant:
		need = access.AnyWriter
	}
	if err := cmp.Or(h.May(ctx, need), h.checkGrantKey(q)); err != nil {
		return lease.Reply{}, err
	}

	ctx, done, err := h.config.Life.Enter(ctx)
	if err != nil {
		return lease.Reply{}, err
	}
	defer done()

	// If q.Name is set, a grant also appends a key, in the same write as the lease record. The
	// state machine authorizes that write for the caller, and only admins may write lease records.
	// So other callers get the lease without the key, and append the key themselves.
	q.Caller = h.caller
	if len(q.Name) > 0 && h.State.Rights().Check(h.caller, access.Administration) == nil {
		reply, err := h.Replica.Lease(ctx, q)
		if !errors.Is(err, errs.ErrDenied) {
			return reply, err
		}
	}

	q.Name, q.Value = nil, nil // the request without the key
	return h.Replica.Lease(ctx, q)
}

// checkGrantKey validates a lease grant that also appends a key (q.Name is set). It returns an
// error if the lease ID is out of range, or if the key is reserved or exceeds the limits.
func (h *Handle) checkGrantKey(q lease.Request) error {
	if len(q.Name) == 0 {
		return nil
	}
	if !lease.IsID(q.ID) || keyspace.IsReserved(q.Name) {
		return errs.WithCause(errs.ErrNotApplied, protocol.ErrMalformed)
	}

	w := command.Write{Ops: []command.Op{{Kind: command.OpAppend, Key: q.Name, Value: q.Value}}}
	if err := h.config.Limits.Check(w); err != nil {
		return errs.WithCause(errs.ErrTooLarge, err)
	}
	return nil
}

// KeepPrevious sets the key prefixes for which the state keeps previous values, so that watches can
// return the value before each change.
func (h *Handle) KeepPrevious(ctx context.Context, call protocol.Call[[]byte]) error {
	prefixes := call.Items
	if len(prefixes) > command.MaxPrefixes {
		return errs.WithCause(errs.ErrRejected,
			fmt.Errorf("%d prefixes, the limit is %d", len(prefixes), command.MaxPrefixes))
	}

	ctx, done, err := h.config.Life.Enter(ctx)
	if err != nil {
		return err
	}
	defer done()

	// The state machine checks the caller too, but its denial does not name the role.
	if err := h.May(ctx, access.Administration); err != nil {
		return err
	}

	status, err := h.sendOnce(ctx, call.ID, command.EncodePrevious(prefixes))
	if err == nil && status == command.StatusDenied {
		err = errs.WithCause(errs.ErrDenied, errors.New("it requires the admin permission"))
	}
	return err
}
