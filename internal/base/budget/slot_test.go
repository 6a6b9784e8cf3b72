package budget_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/base/budget"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// The limit holds however many contexts are derived between the caller and the read.
func TestSlotLimitsDerivedContexts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pool := budget.NewPool(1, 1)
		take := func() (*budget.Slot, error) {
			ctx, slot := pool.WithSlot(t.Context())
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			return slot, budget.SlotOf(ctx).Take(ctx)
		}
		first, err := take()
		require.NoError(t, err)
		if _, err := take(); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("a second read of a pool with one slot: got %v, want context.DeadlineExceeded", err)
		}
		first.Release()
		if _, err := take(); err != nil {
			t.Fatal(err)
		}
	})
}
