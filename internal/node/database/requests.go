package database

import (
	"context"
	"encoding/binary"
	"strings"

	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/statemachine/access"
)

// Answer serves a client request that needs no per-connection state.
func (h *Handle) Answer(ctx context.Context, method byte, payload []byte) ([]byte, error) {
	if answer := requests[method]; answer != nil {
		return answer(h, ctx, payload)
	}
	return h.config.Answer(ctx, h, method, payload)
}

// requests holds the handlers for the client requests about the data. Config.Answer serves the
// rest.
var requests = protocol.Table[*Handle]{
	protocol.MethodHas:          (*Handle).serveHas,
	protocol.MethodTimeOf:       (*Handle).serveTimeOf,
	protocol.MethodReached:      protocol.Typed((*Handle).Reached),
	protocol.MethodLease:        protocol.Typed((*Handle).Lease),
	protocol.MethodLevel:        protocol.Typed(protocol.NoRequest((*Handle).Level)),
	protocol.MethodLimits:       protocol.Typed((*Handle).LimitsFor),
	protocol.MethodKeepPrevious: protocol.Typed(protocol.NoReply((*Handle).KeepPrevious)),

	protocol.MethodProperty: (*Handle).serveProperty,
	protocol.MethodDBStats:  protocol.Typed(protocol.NoRequest((*Handle).DBStats)),
	protocol.MethodSizeOf:   protocol.Typed((*Handle).SizeOf),
	protocol.MethodCompact:  protocol.Typed(protocol.NoReply((*Handle).CompactRange)),

	protocol.MethodRights:       protocol.Typed(protocol.NoRequest((*Handle).Rights)),
	protocol.MethodChangeRights: protocol.Typed(protocol.NoReply((*Handle).ChangeRights)),
	protocol.MethodExplain:      protocol.Typed(protocol.NoReply((*Handle).explainDenial)),
	protocol.MethodCheckToken:   (*Handle).serveCheckToken,
}

func (h *Handle) serveHas(ctx context.Context, payload []byte) ([]byte, error) {
	consistency, key, err := protocol.CutConsistency(payload)
	if err != nil {
		return nil, err
	}
	has, err := h.Has(ctx, consistency, key, nil)
	return protocol.EncodeBool(has), err
}

// serveTimeOf serves MethodTimeOf. The payload is a consistency level and an 8-byte version.
func (h *Handle) serveTimeOf(ctx context.Context, payload []byte) ([]byte, error) {
	consistency, version, err := protocol.CutConsistency(payload)
	if err != nil || len(version) != 8 {
		return nil, protocol.ErrMalformed
	}
	written, err := h.TimeOf(ctx, consistency, binary.BigEndian.Uint64(version))
	return protocol.EncodeTime(written), err
}

func (h *Handle) serveProperty(ctx context.Context, name []byte) ([]byte, error) {
	value, err := h.Property(ctx, string(name))
	return []byte(value), err
}

// serveCheckToken serves MethodCheckToken. The payload is the hash of an access token. The reply
// has the fingerprints of the node's secrets, separated by spaces.
func (h *Handle) serveCheckToken(ctx context.Context, hash []byte) ([]byte, error) {
	if len(hash) != len(access.Token{}) {
		return nil, protocol.ErrMalformed
	}
	secrets, err := h.CheckToken(ctx, access.Token(hash))
	return []byte(strings.Join(secrets, " ")), err
}
