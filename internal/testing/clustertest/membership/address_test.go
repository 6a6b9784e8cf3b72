package membership_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// The leader adds the address given to Join, regardless of the address that the node there reports.
func TestJoinUsesGivenAddress(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		net := memnet.New()
		self, peer, other := "/ip4/10.0.0.1/tcp/9490", "/ip4/10.0.0.2/tcp/9490", "/ip4/10.0.0.3/tcp/9490"
		clustertest.FakeNode(t, net, peer, func(_ context.Context, method byte, _ []byte) ([]byte, error) {
			if method != protocol.MethodHello {
				return nil, errors.New("not this time")
			}
			return msgpack.Marshal(&membership.Hello{Address: other, Waiting: true, Level: 1 << 20})
		})
		n := clustertest.StartNode(t, t.Context(), self, skiff.Options{InMemory: true, Transport: net.Host(self)})
		require.NoError(t, n.WaitReady(t.Context()))

		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if err := n.Join(ctx, peer); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Join: got %v, want context.DeadlineExceeded", err)
		}
		if members := consensus.Addresses(n.Raft.Servers()); !slices.Equal(members, []string{self, peer}) {
			t.Errorf("the members are %v, want %s and %s", members, self, peer)
		}
	})
}
