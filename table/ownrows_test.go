package table_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

type tenantKey = table.Pair[string, string]

// firstError returns the error of a sequence's first item.
func firstError[T any](items iter.Seq2[T, error]) error {
	for _, err := range items {
		return err
	}
	return nil
}

func TestPairRangeKeepsItsFirstPart(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		ctx, files := t.Context(), table.New[tenantKey, int](c.DB(0), "file/")
		for _, key := range []tenantKey{{"acme", "a"}, {"acme", "b c"}, {"bob", "b c"}} {
			require.NoError(t, files.Put(ctx, key, 1))
		}

		r := table.PairRange[string, string]("acme")
		r.Prefix = "b"
		equal(t, "with a prefix", keysOf(t, files.Scan(ctx, r)), []tenantKey{{"acme", "b c"}})

		// A first part that does not encode selects nothing, whatever else is set.
		type dayKey = table.Pair[time.Time, int]
		invalid := table.PairRange[time.Time, int](someTime.AddDate(10_000, 0, 0))
		invalid.From = &dayKey{First: someTime}
		wantError(t, errorOf(table.New[dayKey, int](c.DB(0), "day/").DeleteRange(ctx, invalid)), skiff.ErrRejected)
	})
}

// A range that has only the exported fields of a PairRange must not select other tenants' rows.
func TestCopiedPrefixOfPairRangeIsRefused(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		ctx, files := t.Context(), table.New[tenantKey, int](c.DB(0), "file/")
		for _, key := range []tenantKey{{"acme", "a"}, {"acme", "b"}, {"bob", "b"}} {
			require.NoError(t, files.Put(ctx, key, 1))
		}

		acme := table.PairRange[string, string]("acme")
		var fromJSON table.Range[tenantKey]
		encoded, err := json.Marshal(acme)
		require.NoError(t, errors.Join(err, json.Unmarshal(encoded, &fromJSON)))
		replaced, appended := acme, acme
		replaced.Prefix = table.PairRange[string, string]("bob").Prefix
		appended.Prefix += replaced.Prefix

		for _, r := range []table.Range[tenantKey]{{Prefix: acme.Prefix}, fromJSON, replaced, appended} {
			wantError(t, firstError(files.Scan(ctx, r)), skiff.ErrRejected)
			wantError(t, firstError(files.WatchRange(ctx, r)), skiff.ErrRejected)
			wantError(t, errorOf(files.DeleteRange(ctx, r)), skiff.ErrRejected)
		}

		acme.Prefix += "b"
		equal(t, "with an appended prefix", keysOf(t, files.Scan(ctx, acme)), []tenantKey{{"acme", "b"}})
	})
}

func TestNestedTableOfAnotherTypeIsRefused(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		ctx, db := t.Context(), c.DB(0)
		secrets := table.New[string, account](db, "secret/")

		for _, prefix := range []string{"secret/audit/", "sec", ""} {
			nested := table.New[string, int](db.WithTTL(time.Hour), prefix)
			for _, err := range []error{
				nested.Put(ctx, "k", 1),
				errorOf(nested.Get(ctx, "k")),
				errorOf(nested.DeleteRange(ctx, table.Range[string]{})),
				firstError(nested.Scan(ctx, table.Range[string]{})),
				firstError(nested.Watch(ctx)),
				db.Update(ctx, func(tx *skiff.Tx) error { return nested.WithTx(tx).Delete("k") }),
				table.New[string, int](nil, prefix).WithDB(db).Put(ctx, "k", 1),
			} {
				wantError(t, err, skiff.ErrRejected)
			}
		}

		for name, err := range map[string]error{
			"the first table":   secrets.WithDB(db).Delete(ctx, "k"),
			"the same type":     table.New[string, *account](db, "secret/old/").Delete(ctx, "k"),
			"a sibling":         table.New[string, int](db, "secret-audit/").Delete(ctx, "k"),
			"a view of any":     table.New[string, any](db, "").Delete(ctx, "k"),
			"a view of bytes":   table.New[string, []byte](db, "").Delete(ctx, "k"),
			"a view of JSON":    table.New[string, json.RawMessage](db, "").Delete(ctx, "k"),
			"another key space": table.New[string, int](db.Extension("user/app"), "secret/audit/").Delete(ctx, "k"),
			"another client":    table.New[string, int](c.Client(), "secret/audit/").Delete(ctx, "k"),
			"the same prefix":   table.New[string, string](db, "secret-audit/").Delete(ctx, "k"),
		} {
			if err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
}

func TestTablePerUserIsStillChecked(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		db := c.DB(0)
		table.New[string, int](db, "secret/")
		for user := range 1000 {
			require.NoError(t, errorOf(table.New[string, int](db, fmt.Sprint("user/", user, "/")).Key("k")))
		}

		wantError(t, errorOf(table.New[string, bool](db, "secret/audit/").Key("k")), skiff.ErrRejected)
	})
}

func TestDeleteRangeKeepsKeysThatDoNotDecode(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, orders, all := t.Context(), table.New[int, int](db, "order/"), table.Range[int]{}
		items := table.New[int, int](db, "order/item/")
		require.NoError(t, errors.Join(orders.Put(ctx, 1, 1), items.Put(ctx, 1, 7)))

		deleted, err := orders.DeleteRange(ctx, all)
		require.NoError(t, errors.Join(err, orders.Put(ctx, 2, 2)))
		equal(t, "deleted", deleted, 1)

		require.NoError(t, db.Update(ctx, func(tx *skiff.Tx) (err error) {
			deleted, err = orders.WithTx(tx).DeleteRange(all)
			return err
		}))
		equal(t, "deleted in a transaction", deleted, 1)
		wantValue(t, items, 1, 7)
	})
}
