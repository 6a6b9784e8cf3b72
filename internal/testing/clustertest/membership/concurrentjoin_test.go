package membership_test

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// One Join contacts the node only after another has added it.
func TestConcurrentJoinsOfOneNode(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const address = "/ip4/10.0.0.77/tcp/9490"
		leader, network := clustertest.StartSingleNode(t, t.Context(), nil)
		var contacted atomic.Bool
		ctx := clustertest.WithNodeHandler(t.Context(), func(serve wire.Handler) wire.Handler {
			return func(ctx context.Context, method byte, payload []byte) ([]byte, error) {
				if method == protocol.MethodHello && !contacted.Swap(true) {
					if err := leader.Join(ctx, address); err != nil {
						t.Errorf("the faster join: %v", err)
					}
				}
				return serve(ctx, method, payload)
			}
		})
		clustertest.StartNode(t, ctx, address, skiff.Options{InMemory: true, AwaitJoin: true, Transport: network.Host(address)})
		require.NoError(t, leader.Join(clustertest.Context(t), address))
	})
}
