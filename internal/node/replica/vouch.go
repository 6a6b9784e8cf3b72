package replica

import (
	"context"
	"encoding/binary"

	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// vouch is a follower's request for a read index that also confirms the leader's term; see
// internal/consensus/vouch.go.
type vouch struct {
	applied  uint64 // the follower's applied index
	term     uint64 // 0 if the follower cannot vouch
	identity wire.Identity
	follower string // its address
}

// vouchHeader is the size of an encoded vouch without the address.
const vouchHeader = 8 + 8 + 32

func (v vouch) encode() []byte {
	b := make([]byte, 0, vouchHeader+len(v.follower))
	b = binary.BigEndian.AppendUint64(b, v.applied)
	b = binary.BigEndian.AppendUint64(b, v.term)
	return append(v.identity.Append(b), v.follower...)
}

func decodeVouch(b []byte) (v vouch, err error) {
	if len(b) <= vouchHeader {
		return v, protocol.ErrMalformed
	}

	v.applied, v.term = binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:])
	v.follower = string(b[vouchHeader:])
	v.identity, err = wire.DecodeIdentity(b[16:vouchHeader])
	return v, err
}

// voucher makes this node's vouches. It is safe for concurrent use.
type voucher struct {
	address string
	applied func() uint64
	self    func() rpc.HandshakeID
	follows func(leader string) (term uint64)
}

// vouchFor returns the request for the reads that began before the call. No later read may use its
// reply.
//
// The term is read last. Otherwise the applied index could include entries of a later leader, and
// the reply would look like a divergence. And the identity could be one that this node took after
// it detected a rollback, which the leader would trust.
func (s *voucher) vouchFor(leader string, mode ReadMode) vouch {
	v := vouch{applied: s.applied(), follower: s.address}
	if mode != ByHeartbeats {
		return v
	}

	self := s.self()
	if term := s.follows(leader); term != 0 && !self.ClusterID.IsZero() {
		v.term, v.identity = term, self.Identity
	}
	return v
}

// askForReadIndex sends v. It sends a plain request instead if v has no term.
func (r *Replica) askForReadIndex(ctx context.Context, leader string, mode ReadMode, v vouch) ([]byte, error) {
	if v.term != 0 {
		return r.peers.Call(ctx, leader, protocol.MethodVouchedRead, v.encode())
	}
	return r.peers.Call(ctx, leader, protocol.MethodReadIndex,
		binary.BigEndian.AppendUint64([]byte{byte(mode)}, v.applied))
}

// serveVouchedRead is serveReadIndex for a vouch. If the vouch does not prove this node's
// leadership, a round of heartbeats has to.
func (r *Replica) serveVouchedRead(ctx context.Context, payload []byte) ([]byte, error) {
	v, err := decodeVouch(payload)
	if err != nil {
		return nil, err
	}

	c, err := r.raft.IndexFor(ctx, v.applied, func(ctx context.Context) (uint64, error) {
		index, ok := r.raft.VouchedIndex(v.follower, v.term)
		// Unlike Raft connections, this one stays open for a process that was replaced.
		process := rpc.HandshakeID{ClusterID: r.config.ClusterID(), Identity: v.identity}
		if ok && !r.config.Process.Replaced(v.follower, process) {
			return index, nil
		}
		return r.raft.ReadIndex(ctx)
	})
	if err != nil {
		return nil, err
	}
	return r.commitmentOf(c).encode(), nil
}
