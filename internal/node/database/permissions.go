package database

import (
	"cmp"
	"context"
	"errors"

	"github.com/skiffdb/skiff/internal/base/dedup"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// Rights returns the whole permission table. It requires the admin permission.
func (h *Handle) Rights(ctx context.Context) (*access.Table, error) {
	if err := h.Await(ctx, protocol.LinearizableReads); err != nil {
		return nil, err
	}
	table := h.State.Rights()
	return table, h.translateError(table.Check(h.caller, access.Administration))
}

// ChangeRights changes the permissions of roles without a session. Clients of 0.19.0 call it, and so
// does a caller that cannot get a session.
func (h *Handle) ChangeRights(ctx context.Context, call protocol.Call[access.Change]) error {
	ctx, done, err := h.config.Life.Enter(ctx)
	if err != nil {
		return err
	}
	defer done()
	if err := h.CheckAccessChange(ctx); err != nil {
		return err
	}
	status, err := h.sendOnce(ctx, call.ID, command.EncodeAccess(access.EncodeChanges(call.Items)))
	if err != nil {
		return err
	}
	return h.rightsError(status, call.Items)
}

// CheckAccessChange returns an error if a change of permissions could turn access control on, and the
// cluster is not ready for that. The error is errs.ErrRejected or errs.ErrNotApplied.
func (h *Handle) CheckAccessChange(ctx context.Context) error {
	if h.State.Rights().On() {
		return nil
	}

	err := h.config.CheckAccessControl(ctx)
	if err != nil && !errors.Is(err, errs.ErrRejected) {
		return errs.WithCause(errs.ErrNotApplied, err)
	}
	return err
}

// sendOnce applies a command that has no session, and retries until a leader has replied. The
// command must be idempotent, because a new leader does not know the call, and applies it again.
func (h *Handle) sendOnce(ctx context.Context, call dedup.ID, cmd []byte) (command.Status, error) {
	for try := 0; ; try++ {
		changed := h.Replica.LeaderChanged()
		status, err := h.Replica.SendOnce(ctx, call, h.caller, cmd)
		if err == nil {
			return status, nil
		}
		if stop := h.Replica.PauseForLeader(ctx, try, changed); stop != nil {
			return status, session.GaveUp(stop, err)
		}
	}
}

// rightsError converts the state machine's status for a change of permissions into an error, or
// nil.
func (h *Handle) rightsError(s command.Status, changes []access.Change) error {
	if s != command.StatusInvalid {
		return session.AccessError(s)
	}
	_, err := h.State.Rights().Apply(changes) // a local dry run yields the detailed error
	return errs.WithCause(errs.ErrRejected, cmp.Or(err, access.ErrInvalid))
}

// HasRights reports whether the caller has any permission. It also returns true if the check fails
// with an error other than ErrDenied.
func (h *Handle) HasRights(ctx context.Context) bool {
	return !errors.Is(h.May(ctx, access.Any), errs.ErrDenied)
}

// CheckToken returns errs.ErrDenied unless some role has the access token with this hash.
func (h *Handle) CheckToken(ctx context.Context, hash access.Token) error {
	ctx, done, err := h.config.Life.Enter(ctx)
	if err != nil {
		return err
	}
	defer done()
	err = h.HasToken(ctx, hash)
	if errors.Is(err, rpc.ErrToken) {
		h.RecordDenial(access.ClientWithToken(hash), err)
		return errs.WithCause(errs.ErrDenied, err)
	}
	return err
}

// HasToken returns rpc.ErrToken if no role has the access token with this hash. Before it refuses a
// token, it catches up with the leader. If that fails, it returns a different error after a short
// timeout, so that an unauthenticated client cannot tie up resources.
func (d *Database) HasToken(ctx context.Context, hash access.Token) error {
	if d.State.Rights().HasToken(hash) {
		return nil
	}
	ctx, cancel := sched.WithTimeout(ctx, d.config.RPCTimeout/2)
	defer cancel()
	if err := d.Await(ctx, protocol.LinearizableReads); err != nil {
		return err
	}
	if !d.State.Rights().HasToken(hash) {
		return rpc.ErrToken
	}
	return nil
}
