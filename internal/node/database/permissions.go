package database

import (
	"cmp"
	"context"
	"errors"
	"fmt"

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

// ChangeRights removes permissions for a caller that cannot get a session. A new leader applies a
// late copy of the call again, so a grant could undo a later revocation.
func (h *Handle) ChangeRights(ctx context.Context, call protocol.Call[access.Change]) error {
	ctx, done, err := h.config.Life.Enter(ctx)
	if err != nil {
		return err
	}
	defer done()

	if err := h.requireRoleChecks(ctx); err != nil {
		return err
	}
	if !access.OnlyRemoves(call.Items) { // a client of 0.20.0 sends grants too
		return errs.WithCause(errs.ErrRejected,
			errors.New("permissions can only be removed while the disks or the session table are full"))
	}

	status, err := h.sendOnce(ctx, call.ID, command.EncodeAccess(access.EncodeChanges(call.Items)))
	if err != nil {
		return err
	}
	return h.rightsError(status, call.Items)
}

// CheckCommand returns an error if this node must not propose a client's command. The error is
// errs.ErrRejected or errs.ErrNotApplied.
func (h *Handle) CheckCommand(ctx context.Context, c *command.Command) error {
	switch c.Kind {
	case command.KindRegister: // a session takes room in the state, so it needs some role
		if err := h.May(ctx, access.AnyWriter); errors.Is(err, errs.ErrDenied) {
			return err
		}
	case command.KindSessionAccess:
		return cmp.Or(h.requireRoleChecks(ctx), h.checkAccessChange(c.Access))
	case command.KindWrite:
		return h.requireRoleChecks(ctx)
	}
	return nil
}

// checkAccessChange returns errs.ErrRejected if the node's TLS mode does not allow the encoded
// changes of permissions. Once an admin exists, no change can shut out a member.
func (h *Handle) checkAccessChange(encoded []byte) error {
	if h.State.Rights().On() {
		return nil
	}

	changes, err := access.DecodeChanges(encoded)
	if err != nil {
		return errs.WithCause(errs.ErrRejected, access.ErrInvalid)
	}
	return h.config.CheckGrants(changes)
}

// requireRoleChecks returns an error unless the state machine checks the caller's roles. A leader of
// 0.20.0 can serve below that feature level, and a client of 0.20.0 sends its writes regardless. That
// client gives up at once only after errs.ErrRejected.
func (h *Handle) requireRoleChecks(ctx context.Context) error {
	if !h.caller.HasRoles() || h.State.ChecksRoles() {
		return nil
	}

	switch err := h.config.AwaitMinLevel(ctx); {
	case errors.Is(err, errs.ErrUnsupported):
		return fmt.Errorf("%w: only until the upgrade is complete, so keep the write, and retry it: %w", errs.ErrRejected, err)
	case err != nil:
		return errs.WithCause(errs.ErrNotApplied, err)
	}
	return nil
}

// explainDenial returns the denial of need with the name of the caller's role, which the result of
// a write lacks. It returns nil if the caller has the permission in this node's state.
func (h *Handle) explainDenial(_ context.Context, need access.Need) error {
	if err := h.State.Rights().Check(h.caller, need); err != nil {
		return errs.WithCause(errs.ErrDenied, err)
	}
	return nil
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

// CheckToken returns errs.ErrDenied unless some role has the access token with this hash. Otherwise
// it returns the fingerprints of the node's secrets: only the caller knows that of the token.
func (h *Handle) CheckToken(ctx context.Context, hash access.Token) (secrets []string, err error) {
	ctx, done, err := h.config.Life.Enter(ctx)
	if err != nil {
		return nil, err
	}
	defer done()

	switch err := h.HasToken(ctx, hash); {
	case errors.Is(err, rpc.ErrToken):
		h.RecordDenial(access.ClientWithToken(hash), err)
		return nil, errs.WithCause(errs.ErrDenied, err)
	case err != nil:
		return nil, err
	}
	return h.config.Secrets(), nil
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
