package skiff_test

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/table"
)

// A cluster refuses indexes until all its members support them.
func TestIndexAfterRollingUpgrade(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, upgrade := clusterBelowExpiry(t)
		ctx, rows := t.Context(), table.New[int, string](c.Client(), "t/")
		itself := func(_ int, value string) []string { return []string{value} }
		require.NoError(t, rows.Put(ctx, 7, "old"))

		if _, err := table.OpenIndex(ctx, rows, "value", itself); !errors.Is(err, skiff.ErrUnsupported) {
			t.Errorf("before the upgrade: got %v, want ErrUnsupported", err)
		}

		upgrade()
		index, err := table.OpenIndex(ctx, rows, "value", itself)
		require.NoError(t, err)
		if row, err := index.Get(ctx, "old"); err != nil || row.Key != 7 {
			t.Errorf("got row %d and %v, want row 7", row.Key, err)
		}
	})
}
