package replica

import (
	"errors"
	"testing"

	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// A vouch carries nothing from after the moment at which its term was read.
func TestVouchReadsTermLast(t *testing.T) {
	applied, self := uint64(10), rpc.HandshakeID{ClusterID: wire.ClusterID{1}}
	s := voucher{
		applied: func() uint64 { return applied },
		self:    func() rpc.HandshakeID { return self },
		follows: func(string) uint64 {
			applied, self.Identity.Term = 11, 4 // the next term begins
			return 3
		},
	}
	if got, want := s.vouchFor("leader", ByHeartbeats), (vouch{applied: 10, term: 3}); got != want {
		t.Errorf("the vouch is %+v, want %+v", got, want)
	}
}

// The leader takes a vouch for one of its own cluster. So it could not tell that a follower without
// a cluster ID has lost its data.
func TestNoVouchWithoutClusterID(t *testing.T) {
	s := voucher{
		applied: func() uint64 { return 0 },
		self:    func() rpc.HandshakeID { return rpc.HandshakeID{} },
		follows: func(string) uint64 { return 3 },
	}
	if got := s.vouchFor("leader", ByHeartbeats).term; got != 0 {
		t.Errorf("it vouches for term %d, want 0", got)
	}
}

func TestVouchEncoding(t *testing.T) {
	want := vouch{applied: 1, term: 2, identity: wire.Identity{Incarnation: wire.Incarnation{3}, Term: 4, Index: 5}, follower: "f"}
	encoded := want.encode()
	if got, err := decodeVouch(encoded); got != want || err != nil {
		t.Errorf("got %+v and %v, want %+v", got, err, want)
	}
	for n := range encoded {
		if _, err := decodeVouch(encoded[:n]); !errors.Is(err, protocol.ErrMalformed) {
			t.Errorf("%d bytes: got %v, want ErrMalformed", n, err)
		}
	}
}
