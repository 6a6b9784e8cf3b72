package table_test

import (
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

// A row on which the function panics fails reads, but blocks neither writes nor its own repair.
func TestUnindexedRowWithoutAResult(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, rows, older := t.Context(), lastingAccounts(db), olderAccounts(db)
		first := must(table.OpenUnique(ctx, rows, "name", func(_ int, u account) []string { return []string{u.Tags[0]} }))(t)
		tagged := func(tag string) account { return account{Tags: []string{tag}} }
		require.NoError(t, errors.Join(older.Put(ctx, 1, account{}), older.Put(ctx, 2, tagged("b"))))

		wantRefusal(t, errorOf(first.Get(ctx, "b")), "panic")
		wantDuplicate(t, rows.Put(ctx, 3, tagged("b")), "b", 2, 3)
		require.NoError(t, rows.Put(ctx, 3, tagged("c")))
		time.Sleep(time.Second)
		equal(t, "unindexed rows", strings.Count(indexRecords(t, db), "m"), 1)

		require.NoError(t, db.Update(ctx, func(tx *skiff.Tx) error {
			return errors.Join(rows.WithTx(tx).Put(1, tagged("a")), errorOf(first.WithTx(tx).Get("a")))
		}))
		equal(t, "rows", hitKeys(t, first.Scan(ctx, table.Range[string]{})), []int{1, 2, 3})
	})
}

// A transaction has not read a row just because its index read had to evaluate that row. Otherwise a
// put of it would have to choose a TTL, and many such rows would exceed the limit of the read set.
func TestUnindexedRowsStayOutOfTheReadSet(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, rows := t.Context(), lastingAccounts(db)
		byTag := must(table.OpenIndex(ctx, rows, "tag", tagsOf))(t)
		require.NoError(t, db.WithTTL(time.Hour).Put(must(rows.Key(1))(t), []byte("it stays unindexed"), nil))

		require.NoError(t, db.Update(ctx, func(tx *skiff.Tx) error {
			return errors.Join(errorOf(byTag.WithTx(tx).Count(table.Equal("t"))), rows.WithTx(tx).Put(1, account{}))
		}))
	})
}

// An index that is dropped while it is being opened is not mistaken for one with another function.
func TestIndexEdgeDropDuringOpen(t *testing.T) {
	testmode.OnlyFull(t)
	for after := time.Duration(0); after < 10*delay; after += delay {
		t.Run(after.String(), func(t *testing.T) {
			inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
				ctx, rows, client := t.Context(), lastingAccounts(c.DB(0)), c.Client()
				require.NoError(t, lastingAccounts(client).Put(ctx, 1, account{Name: "ada"}))
				must(table.OpenIndex(ctx, rows, "name", nameOf))(t)

				var drop sync.WaitGroup
				defer drop.Wait()
				drop.Go(func() {
					time.Sleep(after)
					require.NoError(t, table.DropIndex(ctx, rows, "name"))
				})
				if _, err := table.OpenIndex(ctx, lastingAccounts(client), "name", nameOf); err != nil {
					wantRefusal(t, err, "dropped")
				}
			})
		})
	}
}
