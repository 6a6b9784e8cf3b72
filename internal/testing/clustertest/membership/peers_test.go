package membership_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// Peers returns the status of the other members even if one member accepts the request and never
// replies.
func TestPeersWithUnresponsiveMember(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		defer cancel()
		addrs := []string{"/ip4/10.0.0.1/tcp/9490", "/ip4/10.0.0.2/tcp/9490"}
		network := memnet.New()

		var isSilent atomic.Bool // false at first: the node must respond to bootstrap
		silent := clustertest.WithNodeHandler(ctx, func(serve wire.Handler) wire.Handler {
			return func(ctx context.Context, method byte, payload []byte) ([]byte, error) {
				if method == protocol.MethodStatus && isSilent.Load() {
					<-ctx.Done()
				}
				return serve(ctx, method, payload)
			}
		})

		options := func(i int) skiff.Options {
			return skiff.Options{
				InMemory:   true,
				Transport:  network.Host(addrs[i]),
				Peers:      addrs[1-i : 2-i],
				RPCTimeout: 500 * time.Millisecond,
			}
		}

		clustertest.StartNode(t, silent, addrs[0], options(0))
		n := clustertest.StartNode(t, ctx, addrs[1], options(1))
		require.NoError(t, n.WaitReady(ctx))

		isSilent.Store(true)
		asked := time.Now()
		peers, err := n.Peers(ctx)
		require.NoError(t, err)
		if took := time.Since(asked); took > 500*time.Millisecond {
			t.Errorf("Peers took %v, want at most the RPCTimeout of 500ms", took)
		}
		if len(peers) != 2 {
			t.Fatalf("got %+v, want 2 peers", peers)
		}
		if peers[0].Connected || peers[0].Error == "" {
			t.Errorf("got %+v for the unresponsive peer, want it disconnected, with an error", peers[0])
		}
		if !peers[1].Connected {
			t.Errorf("got %+v for the node itself, want it connected", peers[1])
		}
	})
}
