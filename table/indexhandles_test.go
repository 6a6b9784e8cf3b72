package table_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

// A role with the permissions for the table can build, write, read and drop, with each kind of handle.
func TestIndexHandles(t *testing.T) {
	for name, derive := range map[string]func(*testing.T, *skiff.DB) *skiff.DB{
		"plain":      func(_ *testing.T, db *skiff.DB) *skiff.DB { return db },
		"WithTTL":    func(_ *testing.T, db *skiff.DB) *skiff.DB { return db.WithTTL(time.Hour) },
		"KeepTTL":    func(_ *testing.T, db *skiff.DB) *skiff.DB { return db.KeepTTL() },
		"WithoutTTL": func(_ *testing.T, db *skiff.DB) *skiff.DB { return db.WithoutTTL() },
		"StaleReads": func(_ *testing.T, db *skiff.DB) *skiff.DB { return db.WithConsistency(skiff.StaleReads) },
		"While":      func(_ *testing.T, db *skiff.DB) *skiff.DB { return db.While(skiff.IfVersion([]byte("member/x"), 0)) },
		"Lease": func(t *testing.T, db *skiff.DB) *skiff.DB {
			lease := must(db.NewLease(t.Context(), time.Hour))(t)
			t.Cleanup(func() { require.NoError(t, lease.Close(context.Background())) })
			return lease.DB()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				ctx, admin := t.Context(), skifftest.New(t, 1, skifftest.WithTLS()).DB(0)
				whole := [][]byte{[]byte("member/")}
				require.NoError(t, admin.Cluster().Grant(ctx, "app", skiff.Rights{Read: whole, Write: whole}))
				require.NoError(t, lastingAccounts(admin).Put(ctx, 1, account{}))

				db := derive(t, admin.As("app"))
				for _, rows := range []*accountTable{lastingAccounts(db), accounts(db)} {
					byName, byTag := openBoth(t, rows)
					for how, write := range waysToWrite(ctx, db, rows) {
						for _, name := range []string{"", how} { // without and with a check of a unique key
							require.NoError(t, write(account{Name: name, Tags: []string{how}, Ends: time.Now().Add(time.Hour)}))
							equal(t, "row after "+how, must(byTag.Get(ctx, how))(t).Key, 1)
						}
						equal(t, "holder after "+how, must(byName.Get(ctx, how))(t).Key, 1)
						equal(t, "records after "+how, indexRecords(t, admin), "ddeehll")
					}

					require.NoError(t, errors.Join(table.DropIndex(ctx, rows, "name"), table.DropIndex(ctx, rows, "tag")))
					equal(t, "records", indexRecords(t, admin), "")
				}
			})
		})
	}
}

// waysToWrite returns functions that replace row 1.
func waysToWrite(ctx context.Context, db *skiff.DB, rows *accountTable) map[string]func(account) error {
	return map[string]func(account) error{
		"Put": func(u account) error { return rows.Put(ctx, 1, u) },
		"PutAll": func(u account) error {
			return errorOf(rows.PutAll(ctx, func(yield func(int, account) bool) { _ = yield(1, account{}) && yield(1, u) }))
		},
		"Update": func(u account) error {
			return errorOf(rows.Update(ctx, 1, func(account, bool) (account, error) { return u, nil }))
		},
		"CompareAndSwap": func(u account) error {
			_, version, _ := rows.GetVersioned(ctx, 1)
			return errorOf(rows.CompareAndSwap(ctx, 1, version, u))
		},
		"Tx.Put": func(u account) error {
			return db.Update(ctx, func(tx *skiff.Tx) error {
				return errors.Join(errorOf(rows.WithTx(tx).Get(1)), rows.WithTx(tx).Put(1, u))
			})
		},
	}
}

func TestIndexCopyInAnotherCluster(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		ctx, ada := t.Context(), account{Name: "ada"}
		here := lastingAccounts(c.DB(0))
		otherDB := skifftest.New(t, 1).DB(0)
		openBoth(t, here)
		require.NoError(t, here.Put(ctx, 1, ada))

		// Another client may reach the same cluster, so its copy must check the keys.
		wantDuplicate(t, here.WithDB(c.Client()).Put(ctx, 2, ada), "ada", 1, 2)
		wantRefusal(t, here.WithDB(otherDB).Put(ctx, 2, ada), "open it")

		openBoth(t, here.WithDB(otherDB))
		require.NoError(t, here.WithDB(otherDB).Put(ctx, 2, ada))
		equal(t, "records there", indexRecords(t, otherDB), "ddehl")
		wantDuplicate(t, here.WithDB(otherDB).Put(ctx, 3, ada), "ada", 2, 3)
		wantDuplicate(t, here.Put(ctx, 3, ada), "ada", 1, 3)

		require.NoError(t, table.DropIndex(ctx, here.WithDB(otherDB), "name"))
		wantDuplicate(t, here.Put(ctx, 3, ada), "ada", 1, 3)
	})
}

func TestIndexCopyInAnExtension(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		ctx, db, ada := t.Context(), c.DB(0), account{Name: "ada"}
		inExtension := lastingAccounts(db.Extension("x"))
		rows := inExtension.WithDB(db)
		openBoth(t, rows)
		require.NoError(t, rows.Put(ctx, 1, ada))

		require.NoError(t, inExtension.Put(ctx, 2, ada))
		wantDuplicate(t, rows.WithDB(db.Extension("x")).WithDB(db).Put(ctx, 2, ada), "ada", 1, 2)
	})
}

func TestIndexEdgeKeys(t *testing.T) {
	keys := []string{"", "\x00", "\x00\x00", "\x01", "\x01\x01", "\x02", "a", "a\x00", "\xff", "\xff\xff"}
	for _, prefix := range []string{"", "t/", "\xff"} {
		t.Run(prefix, func(t *testing.T) {
			inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
				ctx := t.Context()
				rows := table.New[string, []byte](c.DB(0), prefix).WithValues(table.Raw{})
				byKey := must(table.OpenUnique(ctx, rows, "", func(key string, _ []byte) []string { return []string{key} }))(t)
				for i, key := range keys {
					if i%2 == 0 {
						require.NoError(t, rows.Put(ctx, key, nil))
					} else {
						require.NoError(t, c.DB(0).Put([]byte(prefix+key), nil, nil))
					}
				}

				for _, a := range keys {
					for _, b := range keys {
						for _, r := range []table.Range[string]{
							table.Equal(a), {Prefix: a}, {From: &a, To: &b}, {Prefix: a, To: &b, Reverse: true},
						} {
							equal(t, "scan", rowsOfHits(t, byKey.Scan(ctx, r)), keysOf(t, rows.Scan(ctx, r)))
							equal(t, "page", rowsOfHits(t, byKey.ScanAfter(ctx, b, b, r)), keysOf(t, rows.ScanAfter(ctx, b, r)))
						}
					}
				}
			})
		})
	}
}

func rowsOfHits(t *testing.T, hits func(func(table.Hit[string, string, []byte], error) bool)) (keys []string) {
	t.Helper()
	for hit, err := range hits {
		require.NoError(t, err)
		keys = append(keys, hit.Key)
	}
	return keys
}

func TestIndexEdgeKeyType(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		_, err := table.OpenIndex(t.Context(), lastingAccounts(c.DB(0)), "named",
			func(int, account) []table.Pair[string, bool] { return nil })
		wantRefusal(t, err, "bool is not")
		equal(t, "records", indexRecords(t, c.DB(0)), "")
	})
}
