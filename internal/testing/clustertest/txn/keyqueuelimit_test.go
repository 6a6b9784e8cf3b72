package txn_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A client that floods the per-key queue with requests does not delay other clients' requests for
// other keys.
func TestKeyQueueRequestsPerClientAreLimited(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithFixedLeader(t, nil)
		greedy := rpc.NewConn(clustertest.DialRaw(t, c.Ctx, c.Net, c.Addrs[1]), rpc.MaxRequests, errs.ContextError)
		defer greedy.Close()
		other := rpc.NewConn(clustertest.DialRaw(t, c.Ctx, c.Net, c.Addrs[1]), rpc.MaxRequests, errs.ContextError)
		defer other.Close()

		ctx, cancel := context.WithCancel(c.Ctx)
		var wg sync.WaitGroup
		defer wg.Wait()
		defer cancel()
		for range 2 * protocol.MaxLockCalls {
			wg.Go(func() {
				_, _ = greedy.Call(ctx, protocol.MethodLockKey, protocol.WithDeadline(ctx, clustertest.Name("k")))
			})
		}
		time.Sleep(3 * time.Second)

		begun := time.Now()
		_, err := other.Call(ctx, protocol.MethodLockKey, protocol.WithDeadline(ctx, clustertest.Name("other")))
		require.NoError(t, err)
		if took := time.Since(begun); took > time.Second {
			t.Errorf("a request for an uncontended key took %v, want at most 1s", took)
		}
	})
}
