package table_test

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

func TestGetMany(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, db := t.Context(), skifftest.New(t, 1).Client()
		stock := table.New[string, int](db, "stock/")
		require.NoError(t, errors.Join(stock.Put(ctx, "bolt", 0), stock.Put(ctx, "nut", 2)))

		want := []table.Row[string, int]{{Key: "nut", Value: 2}, {Key: "bolt", Value: 0}}
		if got, err := stock.GetMany(ctx, "nut", "gear", "bolt"); err != nil || !slices.Equal(got, want) {
			t.Errorf("got %v, %v, want %v", got, err, want)
		}

		require.NoError(t, db.Update(ctx, func(tx *skiff.Tx) error {
			require.NoError(t, stock.WithTx(tx).Delete("bolt"))
			got, err := stock.WithTx(tx).GetMany("nut", "bolt")
			if !slices.Equal(got, want[:1]) {
				t.Errorf("in a transaction: got %v, want %v", got, want[:1])
			}
			return err
		}))

		require.NoError(t, db.Put([]byte("stock/gear"), nil, nil))
		if got, err := stock.GetMany(ctx, "nut", "gear"); got != nil || !errors.As(err, new(*table.DecodeError)) {
			t.Errorf("with an invalid row: got %v, %v, want only a DecodeError", got, err)
		}
	})
}
