package main

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/skifftest"
)

// One shop keeps selling while the other is unreachable, and both count each sale once.
func TestStockUnderOutages(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const stock = 10_000
		here, there := skifftest.New(t, 1).DB(0), skifftest.New(t, 3)
		_, err := link.Add(t.Context(), here, pieces, stock)
		require.NoError(t, err)
		options := link.Options{Prefix: []byte("stock/"), Resolve: link.Counters}
		require.NoError(t, link.Sync(t.Context(), here, there.Client(), options))

		var sold, unknown atomic.Int64
		till := func(shop *skiff.DB) func(context.Context) {
			return func(ctx context.Context) {
				switch err := sell(ctx, shop); {
				case err == nil:
					sold.Add(1)
				case shop == here:
					t.Errorf("the healthy shop cannot sell: %v", err)
				case errors.Is(err, skiff.ErrUnknownOutcome):
					unknown.Add(1)
				}
			}
		}
		sync := func(ctx context.Context) { _ = link.Sync(ctx, here, there.Client(), options) } // the next call resumes
		clustertest.During(t, func() { there.Outages(3 * time.Second) }, 3*time.Second,
			till(here), till(there.DB(0)), sync)

		require.NoError(t, link.Sync(t.Context(), here, there.Client(), options))
		most := stock - sold.Load()
		least := most - unknown.Load()
		for _, shop := range []*skiff.DB{here, there.DB(0)} {
			if left, err := inStock(shop); left < least || left > most || err != nil {
				t.Errorf("%d pieces are in stock (%v), want %d to %d", left, err, least, most)
			}
		}
	})
}
