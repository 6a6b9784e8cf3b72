package main

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

// Adds time out and leases expire. Each added job still gets one result, and no other job does.
func TestJobsUnderOutages(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		q := newQueue(c.DB(0))

		var added []string
		attempts := 0
		producer := func(ctx context.Context) {
			attempts++
			payload := fmt.Sprint("JOB ", attempts)
			if q.add(ctx, payload) == nil {
				added = append(added, payload)
			}
		}
		worker := func(i int) func(context.Context) {
			q, name := newQueue(c.DB(i)), fmt.Sprint("worker-", i)
			return func(ctx context.Context) {
				_ = q.whileAlive(ctx, name, func(ctx context.Context) error { // the next call starts over
					_, err := work(ctx, q, name, time.Second)
					return err
				})
			}
		}
		requeuer := func(ctx context.Context) { _, _ = q.requeue(ctx) } // the next call starts over

		const untilResolved = time.Minute
		clustertest.During(t, func() { c.Outages(ttl) }, untilResolved, producer, worker(1), worker(2), requeuer)

		for _, name := range []string{"worker-1", "worker-2"} { // each may still have a job
			_, err := work(t.Context(), q, name, 0)
			require.NoError(t, err)
		}

		var results []string
		for row, err := range q.done.Scan(t.Context(), table.Range[string]{}) {
			require.NoError(t, err)
			results = append(results, row.Value)
		}
		if len(added) == 0 || !slices.Equal(results, added) {
			t.Errorf("the results are %q, want %q", results, added)
		}
	})
}
