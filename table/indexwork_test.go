package table_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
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
		equal(t, "unindexed rows", strings.Count(indexRecords(t, db), "m"), 0)

		equal(t, "deleted rows", must(db.DeleteRange(ctx, nil))(t), 40)
	})
}

// Each row has 128 entries, so 2,000 rows exceed 250,000, and 390 fill a batch. The client's role may
// neither list nor read the indexes.
func TestDeleteRangeIsBoundedByIndexEntries(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const few, many = 500, 2000
		ctx, c := t.Context(), skifftest.New(t, 1, skifftest.WithTLS())
		db, tenant := c.DB(0), [][]byte{[]byte("row/a/")}
		require.NoError(t, db.Cluster().Grant(ctx, "tenant", skiff.Rights{Read: tenant, Write: tenant}))

		var keys []string
		for i := range 64 {
			keys = append(keys, fmt.Sprint(i))
		}
		rows := table.New[string, int](db, "row/")
		for _, name := range []string{"first", "second"} {
			must(table.OpenIndex(ctx, rows, name, func(string, int) []string { return keys }))(t)
		}
		must(rows.PutAll(ctx, func(yield func(string, int) bool) {
			for i := 0; i < few+many && yield(fmt.Sprintf("a/%04d", i), 0); i++ {
			}
		}))(t)

		options := skiff.DialOptions{Transport: c.Transport("tenant"), TLS: c.TLS("tenant")}
		client := must(skiff.Dial(ctx, []string{c.Address(0)}, options))(t)
		defer client.Close()
		batchesOfDeleteRange := func(from, to int) (sizes []int) {
			start := must(db.CompareAndSwap(ctx, fmt.Append(nil, "start", from), 0, nil))(t)
			keys := &util.Range{Start: fmt.Appendf(nil, "row/a/%04d", from), Limit: fmt.Appendf(nil, "row/a/%04d", to)}
			remaining := int(must(client.DeleteRange(ctx, keys))(t))
			equal(t, "deleted rows", remaining, to-from)

			for commit, err := range db.Watch(ctx, keys, skiff.AfterVersion(start)) {
				require.NoError(t, err)
				if len(commit.Changes) > 0 {
					sizes = append(sizes, len(commit.Changes))
				}
				if remaining -= len(commit.Changes); remaining == 0 {
					break
				}
			}
			return sizes
		}

		equal(t, "batches of a small range", batchesOfDeleteRange(0, few), []int{few})
		equal(t, "batches of a large range", batchesOfDeleteRange(few, few+many), []int{390, 390, 390, 390, 390, 50})
	})
}

func TestRefusalOfAnIndexNamesTheOthers(t *testing.T) {
	withRoles(t, func(t *testing.T, db *skiff.DB) {
		ctx, rows := t.Context(), lastingAccounts(db.As("app"))
		must(table.OpenIndex(ctx, table.New[string, any](db, ""), "secret", func(string, any) []string { return nil }))(t)
		var names []string
		for name := 'a'; name < 'a'+15; name++ {
			must(table.OpenIndex(ctx, rows, string(name), nameOf))(t)
			names = append(names, fmt.Sprintf("%q", string(name)))
		}

		err := errorOf(table.OpenIndex(ctx, rows, "one too many", nameOf))
		wantRefusal(t, err, "the table has "+strings.Join(names, ", "))
		equal(t, "the error names an index that the role may not read", strings.Contains(err.Error(), "secret"), false)
	})
}
