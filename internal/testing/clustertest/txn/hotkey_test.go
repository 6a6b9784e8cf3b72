package txn_test

import (
	"context"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// TestContendedCounter increments one counter from two hundred clients of different nodes. Each
// succeeds within a few seconds, with few retries.
func TestContendedCounter(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const clients, each = 200, 2
		c := clustertest.New(t, 3, clustertest.InMemory)
		dbs := make([]*skiff.DB, clients)
		for i := range dbs {
			dbs[i] = clustertest.DialFrom(t, c, c.Addrs[i%3])
		}
		c.Net.SetLinks(memnet.Link{Delay: time.Millisecond})

		var wg sync.WaitGroup
		var runs atomic.Int64
		for _, db := range dbs {
			wg.Go(func() {
				for range each {
					ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
					err := db.Update(ctx, func(tx *skiff.Tx) error {
						runs.Add(1)
						return count(tx)
					})
					if err != nil {
						t.Error(err)
					}
					cancel()
				}
			})
		}
		wg.Wait()

		if n := runs.Load(); n > 4*clients*each {
			t.Errorf("%d runs for %d increments, want at most four runs each", n, clients*each)
		}
		clustertest.WantValue(t, c.Node(0).DB(), "counter", strconv.Itoa(clients*each))
	})
}
