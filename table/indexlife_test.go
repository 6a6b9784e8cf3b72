package table_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

// namedAccounts returns the rows from 0 on, each with its number as its name.
func namedAccounts(count int) func(func(int, account) bool) {
	return func(yield func(int, account) bool) {
		for i := 0; i < count && yield(i, account{Name: fmt.Sprint(i)}); i++ {
		}
	}
}

func TestIndexesBelongToTheConnection(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, earlier, ada := t.Context(), lastingAccounts(db), account{Name: "ada"}
		must(table.OpenUnique(ctx, lastingAccounts(db), "name", nameOf))(t)
		require.NoError(t, earlier.Put(ctx, 1, ada))
		wantDuplicate(t, lastingAccounts(db).Put(ctx, 2, ada), "ada", 1, 2)

		type newer struct{ Name, City string }
		wantDuplicate(t, table.New[int, newer](db, "member/").Put(ctx, 2, newer{Name: "ada"}), "ada", 1, 2)
		wantRefusal(t, earlier.WithValues(table.Msgpack[account]{}).Put(ctx, 2, ada), "WithValues")
		pointers := table.New[int, *account](db, "member/").WithValues(table.Msgpack[*account]{})
		wantRefusal(t, pointers.Put(ctx, 2, &ada), "WithValues")
		wantRefusal(t, accounts(db).Put(ctx, 2, account{Ends: time.Now().Add(time.Hour)}), "WithExpiry")
		equal(t, "records", indexRecords(t, db), "dehl")

		require.NoError(t, table.DropIndex(ctx, lastingAccounts(db), "name"))
		require.NoError(t, earlier.Put(ctx, 2, ada))
	})
}

// A table that has opened an index keeps its own function, whatever else opens that name.
func TestConcurrentOpensOfOneIndex(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		var opens sync.WaitGroup
		for i := range 8 {
			opens.Go(func() {
				var used atomic.Bool
				rows := lastingAccounts(db)
				must(table.OpenUnique(t.Context(), rows, "name", func(key int, u account) []string {
					used.CompareAndSwap(false, key == i)
					return nameOf(key, u)
				}))(t)
				time.Sleep(time.Second)
				require.NoError(t, rows.Put(t.Context(), i, account{Name: fmt.Sprint(i)}))
				equal(t, "use of the table's own function", used.Load(), true)
			})
		}
		opens.Wait()
	})
}

// Each version lacks the other's index. If either ignored the other's unindexed rows, both would insert.
func TestNoWriteSkewInARollingDeploy(t *testing.T) {
	type opener = func(context.Context, *accountTable, string, func(int, account) []string) (*accountIndex, error)
	for name, open := range map[string]opener{
		"plain": table.OpenIndex[string, int, account], "unique": table.OpenUnique[string, int, account],
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
				ctx, oldDB, newDB := t.Context(), c.Client(), c.DB(0)
				oldIndex := must(open(ctx, lastingAccounts(oldDB), "name", nameOf))(t)
				newIndex := must(open(ctx, lastingAccounts(newDB), "name2", nameOf))(t)
				create := func(db *skiff.DB, index *accountIndex, key int, meanwhile func() error) error {
					return db.Update(ctx, func(tx *skiff.Tx) error {
						if _, err := index.WithTx(tx).Get("ada"); err != skiff.ErrNotFound {
							return err
						}
						return errors.Join(meanwhile(), lastingAccounts(db).WithTx(tx).Put(key, account{Name: "ada"}))
					})
				}

				require.NoError(t, create(oldDB, oldIndex, 1, sync.OnceValue(func() error {
					return create(newDB, newIndex, 2, func() error { return nil })
				})))
				equal(t, "rows", keysOf(t, lastingAccounts(oldDB).Scan(ctx, table.Range[int]{})), []int{2})
			})
		})
	}
}

// The state machine cannot tell whether an unindexed row has the key, so even a unique hit conflicts.
func TestUniqueGetConflictsWithUnindexedRows(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		rows := lastingAccounts(db)
		byName, _ := openBoth(t, rows)
		require.NoError(t, rows.Put(t.Context(), 1, account{Name: "ada"}))

		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		attempts := 0
		err := db.Update(ctx, func(tx *skiff.Tx) error {
			if attempts++; attempts == 4 { // the caller gives up, and the function returns that error
				cancel()
				return ctx.Err()
			}
			if _, err := byName.WithTx(tx).Get("ada"); err != nil {
				return err
			}
			return errors.Join(olderAccounts(db).Put(t.Context(), 2, account{}), tx.Put([]byte("result"), nil))
		})

		for _, text := range []string{`index "name" of table "member/"`, "read the index outside the transaction"} {
			if !errors.Is(err, skiff.ErrConflict) || !strings.Contains(err.Error(), text) {
				t.Errorf("got %v, want a conflict with %q", err, text)
			}
		}
	})
}

// After 32 retries, each pause takes at least 32 ms.
func TestStarvedTransactionBacksOff(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		db := c.DB(0)
		byName := must(table.OpenIndex(t.Context(), lastingAccounts(db), "name", nameOf))(t)

		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		attempts := 0
		err := db.Update(ctx, func(tx *skiff.Tx) error {
			attempts++
			if _, err := byName.WithTx(tx).Count(table.Equal("ada")); err != nil {
				return err
			}
			row := account{Name: strings.Repeat("x", 1025)} // it stays unindexed
			return errors.Join(olderAccounts(db).Put(t.Context(), 1, row), tx.Put([]byte("result"), nil))
		})

		if err == nil || attempts > 100 {
			t.Errorf("got %v after %d attempts, want a failure after at most 100", err, attempts)
		}
	})
}

func TestVerifyComparesAllRows(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		ctx, rows := t.Context(), lastingAccounts(c.DB(0))
		byName := must(table.OpenIndex(ctx, rows, "name", nameOf))(t)
		must(rows.PutAll(ctx, namedAccounts(table.BatchRows+200)))(t)
		require.NoError(t, olderAccounts(c.DB(0)).Put(ctx, -1, account{Name: "unindexed"}))
		require.NoError(t, byName.Verify(ctx))

		changed := must(table.OpenIndex(ctx, lastingAccounts(c.Client()), "name", func(key int, u account) []string {
			if key == table.BatchRows+50 { // no sample has this row
				return nil
			}
			return nameOf(key, u)
		}))(t)
		wantRefusal(t, changed.Verify(ctx), "new index name")
	})
}

// Two functions can agree on all present rows, so a program never takes over another's rebuild.
func TestRunningProgramAfterARebuild(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		ctx, rows, other := t.Context(), lastingAccounts(c.DB(0)), lastingAccounts(c.Client())
		byName := must(table.OpenUnique(ctx, rows, "name", nameOf))(t)
		require.NoError(t, rows.Put(ctx, 1, account{Name: "ada"}))
		require.NoError(t, table.DropIndex(ctx, other, "name"))
		must(table.OpenUnique(ctx, other, "name", nameOf))(t)

		wantRefusal(t, errorOf(byName.Get(ctx, "ada")), "open it again")
		wantRefusal(t, byName.Verify(ctx), "open it again")
		wantRefusal(t, rows.Put(ctx, 2, account{Name: "ada"}), "open it again")

		must(table.OpenUnique(ctx, rows, "name", nameOf))(t)
		wantDuplicate(t, rows.Put(ctx, 2, account{Name: "ada"}), "ada", 1, 2)
	})
}

func TestListIndexes(t *testing.T) {
	withRoles(t, func(t *testing.T, db *skiff.DB) {
		ctx, rows := t.Context(), lastingAccounts(db)
		equal(t, "indexes of a new cluster", len(must(table.ListIndexes(ctx, db))(t)), 0)
		openBoth(t, rows)
		must(rows.PutAll(ctx, namedAccounts(table.BatchRows)))(t)
		require.NoError(t, olderAccounts(db).Put(ctx, -1, account{}))
		require.NoError(t, db.Extension(keyspace.IndexExtension).CompactRange(util.Range{}))

		got := must(table.ListIndexes(ctx, db))(t)
		equal(t, "the unique index has a size", got[0].Size > 0, true)
		got[0].Size, got[1].Size = 0, 0
		equal(t, "indexes", got, []table.IndexInfo{
			{Prefix: "member/", Name: "name", Unique: true, Ready: true, Unindexed: 1},
			{Prefix: "member/", Name: "tag", Ready: true, Unindexed: 1},
		})

		_, err := table.ListIndexes(ctx, db.As("app"))
		if !errors.Is(err, skiff.ErrDenied) || !strings.Contains(err.Error(), "may not list the indexes") {
			t.Errorf("got %v, want a denial of the listing", err)
		}
	})
}

// The rows are slices, which have no fields that a read-modify-write would read to keep them.
func TestRowBeyondTheLimitsStaysWritable(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, rows := t.Context(), table.New[int, []string](db, "tags/")
		var tags []string
		for i := range 130 {
			tags = append(tags, fmt.Sprint(i))
		}
		require.NoError(t, rows.Put(ctx, 1, tags))
		byTag := must(table.OpenIndex(ctx, rows, "tag", func(_ int, tags []string) []string { return tags }))(t)

		for how, rewrite := range map[string]func([]string) error{
			"Update": func(next []string) error {
				return errorOf(rows.Update(ctx, 1, func([]string, bool) ([]string, error) { return next, nil }))
			},
			"CompareAndSwap": func(next []string) error {
				_, version, _ := rows.GetVersioned(ctx, 1)
				return errorOf(rows.CompareAndSwap(ctx, 1, version, next))
			},
			"Tx.Put": func(next []string) error {
				return db.Update(ctx, func(tx *skiff.Tx) error {
					return errors.Join(errorOf(rows.WithTx(tx).Get(1)), rows.WithTx(tx).Put(1, next))
				})
			},
		} {
			tags = append(tags, "0") // another value with the same keys
			require.NoError(t, rewrite(tags))
			wantRefusal(t, rewrite(slices.Concat(tags, []string{"more"})), "the limit is 128")
			equal(t, "row after "+how, must(byTag.Get(ctx, "129"))(t).Value, tags)
		}

		wantRefusal(t, rows.Put(ctx, 1, tags), "the limit is 128")
		blindPut := func(tx *skiff.Tx) error { return rows.WithTx(tx).Put(1, tags) }
		wantRefusal(t, db.Update(ctx, blindPut), "the limit is 128")
		wantError(t, errorOf(rows.CompareAndSwap(ctx, 1, 1, tags)), skiff.ErrConflict, skiff.ErrRejected)
	})
}

func TestSharedKeyEndsWithItsDeadline(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		const skew = 50 * time.Millisecond
		ctx, punctual := t.Context(), accounts(c.DB(0))
		ahead := lastingAccounts(c.Client()).WithExpiry(func(u account) time.Time { return u.Ends.Add(-skew) })
		byName := must(table.OpenUnique(ctx, punctual, "name", nameOf))(t)
		must(table.OpenUnique(ctx, ahead, "name", nameOf))(t)

		ends, later := time.Now().Add(time.Minute), time.Now().Add(time.Hour)
		require.NoError(t, punctual.Put(ctx, 1, account{Name: "ada", Ends: ends}))
		time.Sleep(time.Until(ends) - skew + delay)
		require.NoError(t, ahead.Put(ctx, 2, account{Name: "ada", Ends: later}))

		wantDuplicate(t, punctual.Put(ctx, 1, account{Name: "ada", Ends: later}), "ada", 2, 1)
		require.NoError(t, punctual.Put(ctx, 1, account{Name: "ada", Tags: []string{"other change"}, Ends: ends}))
		time.Sleep(skew)
		equal(t, "remaining row", must(byName.Get(ctx, "ada"))(t).Key, 2)
	})
}

func TestPlainPutOfAnExpiringDuplicate(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, rows, ada := t.Context(), lastingAccounts(db), account{Name: "ada"}
		must(table.OpenUnique(ctx, rows, "name", nameOf))(t)
		require.NoError(t, rows.WithDB(db.WithTTL(time.Hour)).Put(ctx, 1, ada))
		require.NoError(t, olderAccounts(db).Put(ctx, 2, ada))

		require.NoError(t, rows.Put(ctx, 1, ada))
		equal(t, "expiry", must(db.Expiry(ctx, must(rows.Key(1))(t)))(t), skiff.ExpiryNone)
	})
}

// Before the rename, the put would be overwritten. After it, the put would be refused.
func TestPutOfADuplicateConflictsWithItsRename(t *testing.T) {
	for name, tags := range map[string][]string{
		"indexed":   nil,
		"unindexed": {strings.Repeat("x", 1025)}, // no catch-up can index this key
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
				ctx, db, ada := t.Context(), c.DB(0), account{Name: "ada"}
				rows, older := lastingAccounts(db), olderAccounts(db)
				keysOf := func(_ int, u account) []string { return append(u.Tags, u.Name) }
				byName := must(table.OpenUnique(ctx, rows, "name", keysOf))(t)
				require.NoError(t, rows.Put(ctx, 2, ada))
				require.NoError(t, older.Put(ctx, 1, account{Name: "ada", Tags: tags}))
				wantDuplicate(t, errorOf(byName.Get(ctx, "ada")), "ada", 1, 2)
				time.Sleep(time.Second)

				rename := sync.OnceValue(func() error { return older.Put(ctx, 1, account{Name: "bob", Tags: tags}) })
				err := db.Update(ctx, func(tx *skiff.Tx) error {
					return errors.Join(rows.WithTx(tx).Put(1, ada), rename())
				})
				wantDuplicate(t, err, "ada", 2, 1)
			})
		})
	}
}

func TestUniqueIndexRefusesRowsThatItCannotDecode(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		type newer struct{ Name, City string }
		ctx, db, ada := t.Context(), c.DB(0), newer{Name: "ada"}
		packed := table.New[int, newer](db, "member/").WithValues(table.Msgpack[newer]{})
		must(table.OpenIndex(ctx, lastingAccounts(db), "tag", tagsOf))(t)
		require.NoError(t, packed.Put(ctx, 1, ada))

		must(table.OpenUnique(ctx, lastingAccounts(db), "name", nameOf))(t)
		wantRefusal(t, packed.Put(ctx, 2, ada), "open it through this table too")
		view := table.New[int, []byte](db, "member/").WithValues(table.Raw{})
		require.NoError(t, view.Put(ctx, 3, []byte("no JSON")))

		must(table.OpenUnique(ctx, packed, "name", func(_ int, u newer) []string { return []string{u.Name} }))(t)
		wantDuplicate(t, packed.Put(ctx, 2, ada), "ada", 1, 2)
	})
}
