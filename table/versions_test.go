package table_test

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

func TestCompareAndDelete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		codes := table.New[string, int](skifftest.New(t, 1).Client(), "code/")
		outdated, err := codes.CompareAndSwap(ctx, "a", 0, 1)
		require.NoError(t, err)
		current, err := codes.CompareAndSwap(ctx, "a", outdated, 2)
		require.NoError(t, err)

		for _, step := range []struct {
			version uint64
			want    error
			remains bool
		}{
			{version: 0, want: skiff.ErrConflict, remains: true},
			{version: outdated, want: skiff.ErrConflict, remains: true},
			{version: current},
			{version: current, want: skiff.ErrConflict},
		} {
			got := codes.CompareAndDelete(ctx, "a", step.version)
			remains, err := codes.Has(ctx, "a")
			require.NoError(t, err)
			if !errors.Is(got, step.want) || remains != step.remains {
				t.Errorf("got %v, and the row remains: %t; want %+v", got, remains, step)
			}
		}
	})
}

func TestDeleteExistingSucceedsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		require.NoError(t, table.New[string, int](c.Client(), "code/").Put(t.Context(), "a", 1))

		results := make(chan error)
		for _, i := range c.Members() {
			go func() { results <- table.New[string, int](c.DB(i), "code/").DeleteExisting(t.Context(), "a") }()
		}

		got := map[error]int{}
		for range c.Members() {
			got[<-results]++
		}
		if got[nil] != 1 || got[skiff.ErrNotFound] != 2 {
			t.Errorf("got %v, want nil once and ErrNotFound twice", got)
		}
	})
}

func TestDeleteExistingReportsTheFailureOfItsHandle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := skifftest.New(t, 1).Client()
		codes := table.New[string, int](db, "code/")
		require.NoError(t, codes.Put(t.Context(), "a", 1))

		for want, handle := range map[error]*skiff.DB{
			skiff.ErrConditionEnded: db.While(skiff.IfPresent([]byte("absent"))),
			skiff.ErrLeaseEnded:     db.Leases().DB(1),
		} {
			err := table.New[string, int](handle, "code/").DeleteExisting(t.Context(), "a")
			if !errors.Is(err, want) || errors.Is(err, skiff.ErrNotFound) {
				t.Errorf("got %v, want %v", err, want)
			}
		}

		require.NoError(t, codes.DeleteExisting(t.Context(), "a"))
	})
}
