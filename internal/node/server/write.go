package server

import (
	"context"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

func (c *conn) serveSubmit(ctx context.Context, cmd []byte) ([]byte, error) {
	return c.submit(ctx, cmd, false /* counted */)
}

func (c *conn) serveResubmit(ctx context.Context, cmd []byte) ([]byte, error) {
	return c.submit(ctx, cmd, true /* counted */)
}

// submit makes one attempt to apply a client's command. See [Database.Submit] for counted.
func (c *conn) submit(ctx context.Context, cmd []byte, counted bool) ([]byte, error) {
	decoded, err := c.node.Decode(cmd)
	// For these kinds, clients must use MethodChangeRights and MethodKeepPrevious.
	if err == nil && (decoded.Kind == command.KindAccess || decoded.Kind == command.KindPrevious) {
		err = errs.WithCause(errs.ErrNotApplied, protocol.ErrMalformed)
	}
	if err != nil {
		return nil, err
	}
	if err := c.node.Limits.CheckAll(decoded.Writes); err != nil {
		return nil, errs.WithCause(errs.ErrTooLarge, err)
	}
	if err := c.db.CheckCommand(ctx, decoded); err != nil {
		return nil, err
	}

	// A new session counts against the connection's quota. recordSession completes that accounting
	// once the session's ID is known.
	recordSession := func(uint64) {}
	if decoded.Kind == command.KindRegister { // opens a session, whose ID is the entry's log index
		if recordSession, err = c.sessions.Begin(c.node.HasSession); err != nil {
			return nil, err
		}
	}

	res, err := c.db.Submit(ctx, cmd, len(decoded.Writes), counted)
	recordSession(res.Index)
	if err != nil {
		return nil, err
	}

	c.countDenied(decoded, res)
	return c.encodeResult(res), nil
}

// encodeResult encodes a result with the leader's address, to which the client can send its next
// commands.
func (c *conn) encodeResult(r command.Result) []byte {
	return protocol.WithLeader(c.node.Leader(), command.EncodeResult(r))
}

// countDenied counts and logs the writes of a command that were rejected for lack of permission.
func (c *conn) countDenied(cmd *command.Command, res command.Result) {
	for _, o := range res.Outcomes {
		for _, r := range o.Rejected {
			missing, denied := r.MissingPermission()
			if !denied {
				continue
			}

			denial := &access.DeniedError{Caller: c.caller}
			// A client that reuses a sequence number receives another write's result, so check the
			// bounds.
			// r.Write and cmd.Seq are the sequence numbers of this write and of the first write.
			// missing is the index of the missing permission among those that the write needs.
			if i := r.Write - cmd.Seq; i < uint64(len(cmd.Writes)) {
				if needs := access.Needs(cmd.Writes[i].Ops, cmd.Writes[i].Conditions); missing < len(needs) {
					denial.Need = needs[missing]
				}
			}
			c.node.Denied(c.caller, denial)
		}
	}
}
