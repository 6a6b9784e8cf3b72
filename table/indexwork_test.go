package table_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

// Each index repeats a row's key in its records. So 40 rows with long keys are a small write, but too
// much work for the state machine.
func TestIndexWorkOfOneWriteIsBounded(t *testing.T) {
	testmode.OnlyFull(t)
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		ctx, db := t.Context(), c.DB(0)
		rows := table.New[string, int](db, "row/")
		var batch leveldb.Batch
		for i := range 40 {
			batch.Put(must(rows.Key(fmt.Sprint(i, strings.Repeat("k", 60<<10))))(t), []byte("1"))
		}
		require.NoError(t, db.Write(&batch, nil))
		for i := range 16 {
			must(table.OpenIndex(ctx, rows, fmt.Sprint("index", i), func(string, int) []string { return nil }))(t)
		}

		if err := db.Write(&batch, nil); !errors.Is(err, skiff.ErrTooLarge) {
			t.Errorf("got %v, want ErrTooLarge", err)
		}
		equal(t, "marks", strings.Count(indexRecords(t, db), "m"), 0)

		equal(t, "deleted rows", must(db.DeleteRange(ctx, nil))(t), 40)
	})
}
