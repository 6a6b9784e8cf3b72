package main

import (
	"context"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// A transfer that fails is applied completely or not at all.
func TestSumUnderOutages(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		b := &bank{accounts: 3, transfers: 1}
		require.NoError(t, b.open(t.Context(), c.DB(0)))

		failed := 0
		teller := func(ctx context.Context) {
			if b.tell(ctx, c.DB(0)) != nil {
				failed++
			}
		}
		clustertest.During(t, func() { c.Outages(3 * time.Second) }, 3*time.Second, teller)

		total, err := sum(t.Context(), c.DB(1))
		if want := b.accounts * deposit; total != want || err != nil {
			t.Errorf("the accounts sum to %d, %v, want %d", total, err, want)
		}
		if b.done.Load() == 0 || failed == 0 {
			t.Errorf("%d transfers are done and %d have failed, want some of each", b.done.Load(), failed)
		}
	})
}
