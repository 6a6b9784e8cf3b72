package main

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/queue"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

// Requests time out and are repeated, and leases expire. Each order is still confirmed once.
func TestOrdersUnderOutages(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 1)
		ctx, stop := context.WithCancel(t.Context())
		var workers sync.WaitGroup
		defer workers.Wait()
		defer stop()

		send := func(context.Context, *queue.Job[mail]) error { return nil }
		for _, db := range []*skiff.DB{c.DB(0), c.Client()} {
			workers.Go(func() {
				if err := newShop(db).confirm(ctx, send); err != nil {
					t.Error(err)
				}
			})
		}

		s, placed := newShop(c.Client()), 0
		customer := func(ctx context.Context) {
			if s.place(ctx, placed) == nil {
				placed++
			}
		}
		clustertest.During(t, func() { c.Outages(15 * time.Second) }, timeout, customer) // the default TTL

		for drained := false; !drained; time.Sleep(time.Second) {
			stats, err := s.mails.Stats(t.Context())
			require.NoError(t, err)
			drained = stats.Due+stats.Scheduled+stats.Running == 0
		}

		orders := 0
		for row, err := range s.orders.Scan(t.Context(), table.Range[int]{}) {
			require.NoError(t, err)
			orders++
			if row.Value.Confirmations != 1 {
				t.Errorf("order %d has %d confirmations, want 1", row.Key, row.Value.Confirmations)
			}
		}
		if placed == 0 || orders < placed {
			t.Errorf("got %d orders, want the %d that were placed", orders, placed)
		}
	})
}
