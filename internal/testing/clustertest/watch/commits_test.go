package watch_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A writer that waits for each delivery at a follower is delayed only by the network. A steady
// stream of writes carries the commit index itself, so the follower stops requesting it.
func TestFollowerRequestsCommitIndex(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const delay, writes = 100 * time.Microsecond, 100
		var requests atomic.Int64
		counting := clustertest.WithNodeHandler(t.Context(), func(serve wire.Handler) wire.Handler {
			return func(ctx context.Context, method byte, payload []byte) ([]byte, error) {
				if method == protocol.MethodCommitted {
					requests.Add(1)
				}
				return serve(ctx, method, payload)
			}
		})
		c := clustertest.Prepare(t, 2, nil)
		for i := range 2 {
			c.Nodes[i] = c.NewNode(i)
			require.NoError(t, c.Node(i).Start(counting))
		}
		c.WaitReady()
		leader, follower := c.Node(c.WaitLeader()).DB(), c.Node(c.Follower()).DB()
		c.Net.SetLinks(memnet.Link{Delay: delay})

		sent, begun := 0, time.Now()
		for _, err := range follower.Watch(t.Context(), nil) {
			require.NoError(t, err)
			if sent++; sent > writes {
				break
			}
			clustertest.MustPut(t, leader, "k", "")
		}
		if each := time.Since(begun) / writes; each > 6*delay {
			t.Errorf("a write and its delivery take %v on links with a delay of %v, want at most %v",
				each, delay, 6*delay)
		}

		record(t, follower, "idle", nil)
		for i := range 1200 {
			if i == 1100 { // after more than a second
				requests.Store(0)
			}
			clustertest.MustPut(t, leader, "k", "")
			time.Sleep(time.Millisecond - 2*delay)
		}
		if n := requests.Load(); n > 10 {
			t.Errorf("%d requests for the commit index during 100 dense writes, want at most 10", n)
		}
	})
}
