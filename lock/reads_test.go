package lock_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/lock"
)

// The reads per grant do not grow with the permits, although holders leave in any order.
func TestReadsOfASemaphore(t *testing.T) {
	for _, test := range []struct {
		permits, callers int
		maxReads         float64
	}{
		{permits: 16, callers: 32, maxReads: 3},
		{permits: 64, callers: 128, maxReads: 3},
		{permits: 4, callers: 32, maxReads: 5},
		{permits: 16, callers: 128, maxReads: 5},
	} {
		t.Run(fmt.Sprint(test.permits, " permits, ", test.callers, " callers"), func(t *testing.T) {
			if test.callers > 32 {
				testmode.OnlyFull(t)
			}
			clustertest.Bubble(t, func(t *testing.T) {
				got := readsPerGrant(t, test.permits, test.callers)
				t.Logf("%.1f reads per grant", got)
				if got > test.maxReads {
					t.Errorf("got %.1f reads per grant, want at most %v", got, test.maxReads)
				}
			})
		})
	}
}

// readsPerGrant lets each caller hold a permit three times, and checks that no more hold one at once.
func readsPerGrant(t *testing.T, permits, callers int) float64 {
	var views, holders atomic.Int64
	intercepted := clustertest.WithClientHandler(t.Context(), func(serve wire.Handler) wire.Handler {
		return func(ctx context.Context, method byte, payload []byte) ([]byte, error) {
			if method == protocol.MethodOpenView {
				views.Add(1)
			}
			return serve(ctx, method, payload)
		}
	})

	c := clustertest.Prepare(t, 1, nil)
	c.Nodes[0] = c.NewNode(0)
	require.NoError(t, c.Node(0).Start(intercepted))
	c.WaitReady()
	db := clustertest.Dial(c)

	const turns = 3
	var wg sync.WaitGroup
	for caller := range callers {
		wg.Go(func() {
			random := rand.New(rand.NewPCG(1, uint64(caller)))
			for range turns {
				permit, err := lock.Take(t.Context(), db, "pool", lock.Options{Places: permits})
				if err != nil {
					t.Error(err)
					return
				}

				if n := holders.Add(1); n > int64(permits) {
					t.Errorf("%d callers hold %d permits", n, permits)
				}
				time.Sleep(time.Duration(random.ExpFloat64() * float64(100*time.Millisecond)))
				holders.Add(-1)
				leave(t, permit)
			}
		})
	}
	wg.Wait()

	return float64(views.Load()) / float64(turns*callers)
}
