package replica

import (
	"context"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/statemachine/access"
)

// Requests maps the RPC methods that other nodes' replicas call to their handlers.
var Requests = protocol.Table[*Replica]{
	protocol.MethodPropose:     (*Replica).servePropose,
	protocol.MethodProposeFor:  (*Replica).serveProposeFor,
	protocol.MethodProposeOnce: protocol.Typed((*Replica).serveProposeOnce),
	protocol.MethodReadIndex:   (*Replica).serveReadIndex,
	protocol.MethodVouchedRead: (*Replica).serveVouchedRead,
	protocol.MethodCommitted:   (*Replica).serveCommitted,
	protocol.MethodWaitApplied: (*Replica).serveWaitApplied,
	protocol.MethodLockKey:     (*Replica).serveLockKey,
	protocol.MethodUnlockKey:   (*Replica).serveUnlockKey,
	protocol.MethodLease:       protocol.Typed((*Replica).serveLease),
	protocol.MethodLevel:       protocol.Typed(protocol.NoRequest((*Replica).serveLevel)),
	protocol.MethodSpace:       protocol.Typed(protocol.NoRequest((*Replica).serveSpace)),
}

// servePropose applies a command that a follower has forwarded for the empty caller, which has all
// permissions.
func (r *Replica) servePropose(ctx context.Context, cmd []byte) ([]byte, error) {
	return r.applyForwarded(ctx, "", cmd)
}

// serveProposeFor applies a forwarded command with the permissions of the caller that the payload
// names.
func (r *Replica) serveProposeFor(ctx context.Context, payload []byte) ([]byte, error) {
	caller, cmd, err := protocol.CutCaller(payload)
	if err != nil {
		return nil, errs.WithCause(errs.ErrNotApplied, err)
	}
	return r.applyForwarded(ctx, access.Caller(caller), cmd)
}
