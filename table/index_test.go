package table_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/bulk"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

type account struct {
	Name string
	Tags []string  `json:",omitempty"`
	Ends time.Time `json:",omitzero"`
}

type (
	accountTable = table.Table[int, account]
	accountIndex = table.Index[string, int, account]
	accountHit   = table.Hit[string, int, account]
)

func accounts(db *skiff.DB) *accountTable {
	return lastingAccounts(db).WithExpiry(func(u account) time.Time { return u.Ends })
}

func lastingAccounts(db *skiff.DB) *accountTable { return table.New[int, account](db, "member/") }

// olderAccounts writes the same rows as a program without indexes. It splits their keys at another place,
// so the indexes of its connection do not apply.
func olderAccounts(db *skiff.DB) *accountTable {
	return table.New[int, account](db, "member").WithKeys(afterSlash[int]{})
}

type afterSlash[K any] struct{ table.Ordered[K] }

func (c afterSlash[K]) Encode(key K) ([]byte, error) {
	encoded, err := c.Ordered.Encode(key)
	return append([]byte("/"), encoded...), err
}

func (c afterSlash[K]) Decode(encoded []byte) (K, error) { return c.Ordered.Decode(encoded[1:]) }

func nameOf(_ int, u account) []string {
	if u.Name == "" {
		return nil
	}
	return []string{u.Name}
}

func tagsOf(_ int, u account) []string { return u.Tags }

func openBoth(t *testing.T, rows *accountTable) (byName, byTag *accountIndex) {
	t.Helper()
	return must(table.OpenUnique(t.Context(), rows, "name", nameOf))(t),
		must(table.OpenIndex(t.Context(), rows, "tag", tagsOf))(t)
}

// must returns a function that returns value, or fails its test with err.
func must[T any](value T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		require.NoError(t, err)
		return value
	}
}

func collect[T any](items iter.Seq2[T, error]) (all []T, _ error) {
	for item, err := range items {
		if err != nil {
			return nil, err
		}
		all = append(all, item)
	}
	return all, nil
}

func hitKeys[I, V any](t *testing.T, hits iter.Seq2[table.Hit[I, int, V], error]) (keys []int) {
	t.Helper()
	for _, hit := range must(collect(hits))(t) {
		keys = append(keys, hit.Key)
	}
	return keys
}

// indexRecords returns the kind of each stored record of all indexes, such as "deel".
func indexRecords(t *testing.T, db *skiff.DB) (kinds string) {
	t.Helper()
	it := db.Extension(keyspace.IndexExtension).NewKeyIterator(nil, nil)
	defer it.Release()
	for it.Next() {
		kinds += string(it.Key()[:1])
	}
	require.NoError(t, it.Error())
	return kinds
}

func wantDuplicate(t *testing.T, err error, key string, rows ...any) {
	t.Helper()
	want := table.DuplicateError{Index: "name", Key: key, Rows: [2]any(rows)}
	if got, ok := errors.AsType[*table.DuplicateError](err); !ok || *got != want || !errors.Is(err, skiff.ErrConflict) {
		t.Errorf("got %v, want %v", err, &want)
	}
}

func wantRefusal(t *testing.T, err error, text string) {
	t.Helper()
	if !errors.Is(err, skiff.ErrRejected) || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want ErrRejected with %q", err, text)
	}
}

func TestIndexRanges(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, rows := t.Context(), lastingAccounts(db)
		byName, byTag := openBoth(t, rows)
		must(rows.PutAll(ctx, maps.All(map[int]account{
			1: {Name: "ada", Tags: []string{"b", "a", "a"}}, 2: {Name: "bob", Tags: []string{"b"}}, 3: {},
		})))(t)
		require.NoError(t, olderAccounts(db).Put(ctx, 4, account{Name: "abe", Tags: []string{"ab", "b"}}))

		page := table.Equal("b")
		page.Limit = 1
		for _, test := range []struct {
			name string
			r    table.Range[string]
			want []int
		}{
			{"all", table.Range[string]{}, []int{1, 4, 1, 2, 4}},
			{"equal", table.Equal("a"), []int{1}},
			{"prefix", table.Range[string]{Prefix: "a"}, []int{1, 4}},
			{"bounds", table.Range[string]{From: new("aa"), To: new("b")}, []int{4}},
			{"to the empty key", table.Range[string]{To: new("")}, nil},
			{"reverse", table.Range[string]{Reverse: true, Limit: 4}, []int{4, 2, 1, 4}},
		} {
			equal(t, test.name, hitKeys(t, byTag.Scan(ctx, test.r)), test.want)
			equal(t, "count of "+test.name, must(byTag.Count(ctx, test.r))(t), int64(len(test.want)))
		}
		equal(t, "page", hitKeys(t, byTag.ScanAfter(ctx, "b", 1, page)), []int{2})
		equal(t, "after a unique key", hitKeys(t, byName.ScanAfter(ctx, "ada", 1, table.Equal("ada"))), nil)
		equal(t, "row", must(byName.Get(ctx, "bob"))(t).Value, account{Name: "bob", Tags: []string{"b"}})
		wantError(t, errorOf(byName.Get(ctx, "")), skiff.ErrNotFound)
		equal(t, "Equal in a table", keysOf(t, rows.Scan(ctx, table.Equal(2))), []int{2})

		type pair = table.Pair[string, string]
		composite := must(table.OpenIndex(ctx, rows, "tag and name", func(_ int, u account) (keys []pair) {
			for _, tag := range u.Tags {
				keys = append(keys, pair{First: tag, Second: u.Name})
			}
			return keys
		}))(t)
		equal(t, "by name", hitKeys(t, composite.Scan(ctx, table.PairRange[string, string]("b"))), []int{4, 1, 2})
	})
}

// Long results cross the chunks of entries, of unindexed rows and of rows.
func TestIndexWithManyUnindexedRows(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, rows := t.Context(), lastingAccounts(db)
		byTag := must(table.OpenIndex(ctx, rows, "tag", tagsOf))(t)
		var want []int
		halves := [2]map[int]account{{}, {}}
		for i := range 1200 {
			halves[i%2][i] = account{Tags: []string{"t"}}
			want = append(want, i)
		}
		must(rows.PutAll(ctx, maps.All(halves[0])))(t)
		must(olderAccounts(db).PutAll(ctx, maps.All(halves[1])))(t)
		equal(t, "unindexed rows", strings.Count(indexRecords(t, db), "m"), 600)

		equal(t, "hits", hitKeys(t, byTag.Scan(ctx, table.Equal("t"))), want)
		time.Sleep(time.Second)
		equal(t, "unindexed rows after a read", strings.Count(indexRecords(t, db), "m"), 0)
		equal(t, "hits without unindexed rows", hitKeys(t, byTag.Scan(ctx, table.Equal("t"))), want)
	})
}

// Each way to write a row sends its keys, and leaves no unindexed row.
func TestWritesMaintainIndexes(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, rows := t.Context(), accounts(db)
		byTag := must(table.OpenIndex(ctx, rows, "tag", tagsOf))(t)
		for name, write := range map[string]func(account) error{
			"Put":     func(u account) error { return rows.Put(ctx, 1, u) },
			"WithTTL": func(u account) error { return rows.WithDB(db.WithTTL(time.Hour)).Put(ctx, 1, u) },
			"KeepTTL": func(u account) error { return rows.WithDB(db.KeepTTL()).Put(ctx, 1, u) },
			"Insert":  func(u account) error { return errors.Join(rows.Delete(ctx, 1), rows.Insert(ctx, 1, u)) },
			"PutAll":  func(u account) error { return errorOf(rows.PutAll(ctx, maps.All(map[int]account{1: u}))) },
			"Update": func(u account) error {
				return errorOf(rows.Update(ctx, 1, func(account, bool) (account, error) { return u, nil }))
			},
			"CompareAndSwap": func(u account) error {
				_, version, _ := rows.GetVersioned(ctx, 1)
				return errorOf(rows.CompareAndSwap(ctx, 1, version, u))
			},
			"Tx.Put": func(u account) error {
				return db.WithTTL(time.Hour).Update(ctx, func(tx *skiff.Tx) error { return rows.WithTx(tx).Put(1, u) })
			},
			"Writer.Put": func(u account) error {
				return bulk.Run(ctx, db, func(_ context.Context, w *bulk.Writer) error {
					return rows.WithWriter(w).Put(1, u)
				})
			},
		} {
			require.NoError(t, rows.Put(ctx, 1, account{Tags: []string{"old", "older"}}))
			require.NoError(t, write(account{Tags: []string{name}}))
			equal(t, "records after "+name, indexRecords(t, db), "del")
			equal(t, "row after "+name, must(byTag.Get(ctx, name))(t).Key, 1)
		}
	})
}

func TestEntriesEndWithTheirRow(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, rows := t.Context(), accounts(db)
		byName, _ := openBoth(t, rows)

		// A deadline frees a name long before the cluster deletes the row.
		require.NoError(t, rows.Put(ctx, 1, account{Name: "ada", Ends: time.Now().Add(100 * time.Millisecond)}))
		wantDuplicate(t, rows.Put(ctx, 2, account{Name: "ada"}), "ada", 1, 2)
		time.Sleep(101 * time.Millisecond)
		wantError(t, errorOf(byName.Get(ctx, "ada")), skiff.ErrNotFound)
		equal(t, "count", must(byName.Count(ctx, table.Range[string]{}))(t), 0)
		require.NoError(t, rows.WithDB(db.WithTTL(time.Second)).Put(ctx, 2, account{Name: "ada", Tags: []string{"x"}}))
		equal(t, "new holder", must(byName.Get(ctx, "ada"))(t).Key, 2)

		lease := must(db.NewLease(ctx, time.Minute))(t)
		require.NoError(t, rows.WithDB(lease.DB()).Put(ctx, 3, account{Name: "bob"}))
		require.NoError(t, accounts(lease.DB()).Put(ctx, 4, account{Name: "cy"}))
		require.NoError(t, lease.Close(ctx))
		time.Sleep(5 * time.Second)
		equal(t, "records", indexRecords(t, db), "dd")
	})
}

func TestUniqueIndex(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, rows := t.Context(), lastingAccounts(db)
		byName, _ := openBoth(t, rows)
		ada := account{Name: "ada"}

		// A plain put replaces a TTL, as without the index.
		require.NoError(t, rows.WithDB(db.WithTTL(time.Hour)).Put(ctx, 1, ada))
		require.NoError(t, rows.Put(ctx, 1, ada))

		wantDuplicate(t, rows.Insert(ctx, 2, ada), "ada", 1, 2)
		err := errorOf(rows.CompareAndSwap(ctx, 2, 0, ada))
		if !errors.As(err, new(*table.DuplicateError)) || errors.Is(err, skiff.ErrConflict) {
			t.Errorf("got %v, want a duplicate that ends a retry loop", err)
		}
		wantError(t, rows.Insert(ctx, 1, account{Name: "eve"}), skiff.ErrConflict, skiff.ErrRejected)
		_, err = rows.CompareAndSwap(ctx, 1, 1, account{Name: "eve"})
		wantError(t, err, skiff.ErrConflict, skiff.ErrRejected)
		wantRefusal(t, bulk.Run(ctx, db, func(_ context.Context, w *bulk.Writer) error {
			return rows.WithWriter(w).Put(2, ada)
		}), "use PutAll")

		// A writer without the index takes a name too, and is never refused.
		require.NoError(t, olderAccounts(db).Put(ctx, 2, account{Name: "bob"}))
		wantDuplicate(t, rows.Put(ctx, 3, account{Name: "bob"}), "bob", 2, 3)
		require.NoError(t, olderAccounts(db).Put(ctx, 3, ada))
		wantDuplicate(t, errorOf(byName.Get(ctx, "ada")), "ada", 1, 3)

		// The duplicate blocks no other change, and ends with either row.
		require.NoError(t, rows.Put(ctx, 3, account{Name: "ada", Tags: []string{"x"}}))
		require.NoError(t, rows.Delete(ctx, 1))
		equal(t, "the remaining row", must(byName.Get(ctx, "ada"))(t).Key, 3)

		written, err := rows.PutAll(ctx, func(yield func(int, account) bool) {
			_ = yield(10, account{Name: "p"}) && yield(11, account{Name: "q"}) && yield(12, account{Name: "p"})
		})
		wantDuplicate(t, err, "p", 10, 12)
		equal(t, "rows before the duplicate", written, 2)
	})
}

func TestDuplicateFailsOnlyItsCallInAGroup(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		ctx, rows := t.Context(), lastingAccounts(c.Client())
		openBoth(t, rows)
		require.NoError(t, rows.Put(ctx, 1, account{Name: "ada"}))

		var calls sync.WaitGroup
		var errs [3]error
		var runs [3]int
		for i, name := range []string{"bob", "ada", "cy"} {
			calls.Go(func() {
				time.Sleep(time.Duration(i) * time.Microsecond)
				_, errs[i] = rows.Update(ctx, 2, func(u account, _ bool) (account, error) {
					runs[i]++
					return account{Name: name, Tags: append(u.Tags, name)}, nil
				})
			})
		}
		calls.Wait()

		wantDuplicate(t, errs[1], "ada", 1, 2)
		require.NoError(t, errors.Join(errs[0], errs[2]))
		equal(t, "runs", runs, [3]int{1, 1, 1})
		wantValue(t, rows, 2, account{Name: "cy", Tags: []string{"bob", "cy"}})
	})
}

// Each race lets other writes commit between the check of a unique key and its commit.
func TestUniqueKeyRaces(t *testing.T) {
	ada := account{Name: "ada"}
	for name, race := range map[string]func(ctx context.Context, rows, older *accountTable) error{
		"another row takes the key": func(ctx context.Context, rows, _ *accountTable) error {
			return rows.Put(ctx, 1, ada)
		},
		"and an older program rewrites that row": func(ctx context.Context, rows, older *accountTable) error {
			return errors.Join(rows.Put(ctx, 1, ada), older.Put(ctx, 1, ada))
		},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
				ctx, db := t.Context(), c.DB(0)
				rows := lastingAccounts(db)
				openBoth(t, rows)

				once := sync.OnceValue(func() error { return race(ctx, rows, olderAccounts(db)) })
				err := db.Update(ctx, func(tx *skiff.Tx) error {
					return errors.Join(rows.WithTx(tx).Put(2, ada), once())
				})
				wantDuplicate(t, err, "ada", 1, 2)
			})
		})
	}

	t.Run("the holder expires before it extends its deadline", func(t *testing.T) {
		inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
			ctx, db := t.Context(), c.DB(0)
			rows := accounts(db)
			openBoth(t, rows)
			require.NoError(t, rows.Put(ctx, 2, account{Name: "ada", Ends: time.Now().Add(10 * time.Millisecond)}))

			once := sync.OnceValue(func() error {
				time.Sleep(20 * time.Millisecond)
				return rows.Put(ctx, 1, ada)
			})
			_, err := rows.Update(ctx, 2, func(account, bool) (account, error) { return ada, once() })
			wantDuplicate(t, err, "ada", 1, 2)
		})
	})
}

// An older program's writes do not starve the checks of a newer one.
func TestUniqueCheckIgnoresUnrelatedUnindexedRows(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, rows := t.Context(), lastingAccounts(db)
		openBoth(t, rows)
		require.NoError(t, olderAccounts(db).Put(ctx, 1, account{Name: "bob"}))

		attempts := 0
		require.NoError(t, db.Update(ctx, func(tx *skiff.Tx) error {
			if attempts++; attempts > 1 {
				return errors.New("the transaction has conflicted")
			}
			return errors.Join(rows.WithTx(tx).Put(2, account{Name: "ada"}),
				olderAccounts(db).Put(ctx, 1, account{Name: "cy"}),
				olderAccounts(db).Put(ctx, 3, account{Name: "di"}))
		}))
	})
}

func TestIndexInATransaction(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, rows := t.Context(), lastingAccounts(db)
		byName, byTag := openBoth(t, rows)
		tagged := account{Tags: []string{"t"}}
		must(rows.PutAll(ctx, slices.All(slices.Repeat([]account{tagged}, 300))))(t)
		require.NoError(t, db.Put(must(rows.Key(300))(t), []byte(`{"Name":"ada","Unknown":1}`), nil))
		must(byName.Get(ctx, "ada"))(t)
		time.Sleep(time.Second)

		require.NoError(t, db.Update(ctx, func(tx *skiff.Tx) error {
			// A loop sees earlier writes, with or without the index, but not its own.
			require.NoError(t, rows.WithTx(tx).Delete(0))
			require.NoError(t, olderAccounts(db).WithTx(tx).Put(-1, tagged))
			seen := 0
			for hit, err := range byTag.WithTx(tx).Scan(table.Equal("t")) {
				require.NoError(t, errors.Join(err, rows.WithTx(tx).Put(299, account{})))
				equal(t, "hit", hit.Value, tagged)
				must(byTag.WithTx(tx).Count(table.Equal("none")))(t)
				seen++
			}
			equal(t, "hits", seen, 300)
			equal(t, "after the loop", hitKeys(t, byTag.WithTx(tx).ScanAfter("t", 297, table.Equal("t"))), []int{298})

			// A name moves to another row, and the old row keeps its unknown field.
			row := must(byName.WithTx(tx).Get("ada"))(t)
			wantDuplicate(t, rows.WithTx(tx).Put(1, account{Name: "ada"}), "ada", 300, 1)
			return errors.Join(rows.WithTx(tx).Put(row.Key, account{}), rows.WithTx(tx).Put(1, account{Name: "ada"}))
		}))
		equal(t, "holder", must(byName.Get(ctx, "ada"))(t).Key, 1)
		equal(t, "old row", string(must(db.Get(must(rows.Key(300))(t), nil))(t)), `{"Name":"","Unknown":1}`)

		// The last write of a row decides, also if it has no declaration.
		require.NoError(t, db.Update(ctx, func(tx *skiff.Tx) error {
			return errors.Join(rows.WithTx(tx).Put(7, account{Name: "first"}),
				olderAccounts(db).WithTx(tx).Put(7, account{Name: "last"}))
		}))
		equal(t, "overwritten row", must(byName.Get(ctx, "last"))(t).Key, 7)
	})
}

// A transaction that has read an index conflicts with any write that changes its result.
func TestIndexReadConflicts(t *testing.T) {
	tagged := account{Tags: []string{"t"}}
	for name, test := range map[string]struct {
		row       int
		withIndex bool
	}{
		"a new row":                    {row: 2, withIndex: true},
		"a new row without the index":  {row: 2},
		"a change of an unindexed row": {row: 1},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
				ctx, db := t.Context(), c.DB(0)
				rows, writer := lastingAccounts(db), olderAccounts(db)
				byTag := must(table.OpenIndex(ctx, rows, "tag", tagsOf))(t)
				require.NoError(t, db.Put(must(rows.Key(1))(t), []byte("it stays unindexed"), nil))
				if test.withIndex {
					writer = rows
				}

				var counts []int64
				once := sync.OnceValue(func() error { return writer.Put(ctx, test.row, tagged) })
				require.NoError(t, db.Update(ctx, func(tx *skiff.Tx) error {
					counts = append(counts, must(byTag.WithTx(tx).Count(table.Equal("t")))(t))
					return errors.Join(once(), tx.Put([]byte("result"), nil))
				}))
				equal(t, "count of the last attempt", counts[len(counts)-1], 1)
			})
		})
	}
}

func TestFirstUniqueBuildNamesADuplicate(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, rows := t.Context(), accounts(db)
		expired := account{Name: "ada", Ends: time.Now().Add(-time.Second)}
		must(rows.PutAll(ctx, slices.All([]account{expired, {Name: "ada"}, expired, {Name: "ada"}})))(t)
		wantDuplicate(t, errorOf(table.OpenUnique(ctx, rows, "name", nameOf)), "ada", 1, 3)

		require.NoError(t, rows.Delete(ctx, 1))
		equal(t, "row", must(must(table.OpenUnique(ctx, rows, "name", nameOf))(t).Get(ctx, "ada"))(t).Key, 3)
	})
}

// A build continues where another has stopped, and a write during the build wins over it.
func TestBuildResumes(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, total := t.Context(), 2*table.BatchRows+10
		must(olderAccounts(db).PutAll(ctx, slices.All(slices.Repeat([]account{{Tags: []string{"old"}}}, total))))(t)

		interrupted, cancel := context.WithCancel(ctx)
		_, err := table.OpenIndex(interrupted, lastingAccounts(db), "tag", func(key int, u account) []string {
			switch key {
			case 5:
				require.NoError(t, olderAccounts(db).Put(ctx, key, account{Tags: []string{"new"}}))
				require.NoError(t, olderAccounts(db).Delete(ctx, 6))
			case 2 * table.BatchRows: // the first batch is committed, and the second may be
				cancel()
			}
			return u.Tags
		})
		if !errors.Is(err, context.Canceled) {
			t.Fatalf("got %v, want context.Canceled", err)
		}

		var evaluated sync.Map
		byTag := must(table.OpenIndex(ctx, lastingAccounts(db), "tag", func(key int, u account) []string {
			evaluated.Store(key, true)
			return u.Tags
		}))(t)
		if _, again := evaluated.Load(table.BatchRows / 2); again {
			t.Error("the build has started over")
		}
		equal(t, "changed rows", hitKeys(t, byTag.Scan(ctx, table.Equal("new"))), []int{5})
		equal(t, "other rows", must(byTag.Count(ctx, table.Equal("old")))(t), int64(total-2))
	})
}

func TestChangedIndexFunction(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		const advice = "a changed function needs a new index name"
		ctx, rows := t.Context(), lastingAccounts(db)
		must(table.OpenIndex(ctx, rows, "tag", tagsOf))(t)
		must(rows.PutAll(ctx, slices.All(slices.Repeat([]account{{Tags: []string{"t"}}}, 200))))(t)
		require.NoError(t, rows.Put(ctx, 200, account{}))

		addsKeyTo := func(row int) func(int, account) []string {
			return func(key int, u account) []string {
				if key == row {
					return append(u.Tags, "added")
				}
				return u.Tags
			}
		}
		wantRefusal(t, errorOf(table.OpenIndex(ctx, lastingAccounts(db), "tag", addsKeyTo(0))), advice)
		wantRefusal(t, errorOf(table.OpenIndex(ctx, lastingAccounts(db), "tag", addsKeyTo(200))), advice)
		wantRefusal(t, errorOf(table.OpenUnique(ctx, lastingAccounts(db), "tag", tagsOf)), "give it a new name")

		// The sample misses this row. Reading or rewriting it shows the change.
		newer := lastingAccounts(db)
		byTag := must(table.OpenIndex(ctx, newer, "tag", addsKeyTo(100)))(t)
		wantRefusal(t, errorOf(collect(byTag.Scan(ctx, table.Equal("t")))), advice)
		_, err := newer.Update(ctx, 100, func(u account, _ bool) (account, error) { return u, nil })
		wantRefusal(t, err, advice)
		wantRefusal(t, db.Update(ctx, func(tx *skiff.Tx) error {
			return newer.WithTx(tx).Put(100, must(newer.WithTx(tx).Get(100))(t))
		}), advice)
	})
}

func TestDropIndex(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, rows, other := t.Context(), lastingAccounts(db), lastingAccounts(db)
		openBoth(t, rows)
		_, othersByTag := openBoth(t, other)
		require.NoError(t, rows.Put(ctx, 1, account{Name: "ada", Tags: []string{"t"}}))
		require.NoError(t, olderAccounts(db).Put(ctx, 2, account{Name: "bob"}))

		for _, name := range []string{"name", "tag", "absent"} {
			require.NoError(t, table.DropIndex(ctx, rows, name))
		}
		require.NoError(t, rows.Put(ctx, 3, account{Name: "ada"}))
		equal(t, "records", indexRecords(t, db), "")

		// A new index of that name does not trust the handles of the old one.
		byTag := must(table.OpenIndex(ctx, rows, "tag", nameOf))(t)
		wantRefusal(t, errorOf(othersByTag.Get(ctx, "t")), "dropped")
		wantRefusal(t, other.Put(ctx, 4, account{Name: "cy"}), "dropped")
		require.NoError(t, other.Put(ctx, 4, account{Tags: []string{"bob"}}))
		equal(t, "hits", hitKeys(t, byTag.Scan(ctx, table.Equal("bob"))), []int{2})
	})
}

// Wherever a drop is interrupted, the next open gives a complete index.
func TestInterruptedDrop(t *testing.T) {
	testmode.OnlyFull(t)
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		ctx, rows := t.Context(), lastingAccounts(c.Client())
		must(rows.PutAll(ctx, slices.All([]account{{Name: "ada"}, {Name: "bob"}})))(t)

		for timeout, err := delay, context.Canceled; err != nil; timeout += delay {
			byName := must(table.OpenUnique(ctx, rows, "name", nameOf))(t)
			equal(t, "hits", hitKeys(t, byName.Scan(ctx, table.Range[string]{})), []int{0, 1})
			equal(t, "records", indexRecords(t, c.DB(0)), "deehhll")

			short, cancel := context.WithTimeout(ctx, timeout)
			err = table.DropIndex(short, rows, "name")
			cancel()
			time.Sleep(time.Second)
		}
	})
}

func TestIndexLimits(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, rows := t.Context(), lastingAccounts(db)
		tags := func(count, size int) (u account) {
			for i := range count {
				u.Tags = append(u.Tags, fmt.Sprintf("%0*d", size, i))
			}
			return u
		}
		require.NoError(t, rows.Put(ctx, 0, tags(129, 3))) // for the build
		byTag := must(table.OpenIndex(ctx, rows, "tag", tagsOf))(t)

		// A writer without the index is not refused, and its row is found.
		for text, u := range map[string]account{
			"129 index keys, the limit is 128":           tags(129, 4),
			"key of 1025 bytes, the limit is 1024":       tags(1, 1025),
			"entries of 33408 bytes, the limit is 32768": tags(32, 1024),
		} {
			wantRefusal(t, rows.Put(ctx, 1, u), text)
			require.NoError(t, olderAccounts(db).Put(ctx, 1, u))
			equal(t, "row beyond a limit", must(byTag.Get(ctx, u.Tags[0]))(t).Key, 1)
		}
		equal(t, "built row beyond a limit", must(byTag.Get(ctx, "128"))(t).Key, 0)
		require.NoError(t, rows.Put(ctx, 1, tags(128, 200)))
		equal(t, "entries at the limit", strings.Count(indexRecords(t, db), "e"), 128)

		for i := range 15 {
			must(table.OpenIndex(ctx, rows, fmt.Sprint(i), nameOf))(t)
		}
		wantRefusal(t, errorOf(table.OpenIndex(ctx, rows, "one more", nameOf)), "16 indexes of a table")
		wantRefusal(t, errorOf(table.OpenIndex(ctx, rows, strings.Repeat("n", 250), nameOf)), "the limit is 256")
		wantRefusal(t, errorOf(table.OpenIndex(ctx, rows, "a\x00", nameOf)), "zero byte")
		wantRefusal(t, errorOf(table.OpenIndex(ctx, rows.WithDB(db.Extension("x")), "x", nameOf)), "extension")
	})
}

// A row that this program cannot decode stays unindexed, so that a program which can decode it finds it.
func TestIndexOfUndecodableRows(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		type newer struct{ Name any }
		ctx, newRows := t.Context(), table.New[int, newer](db, "member/")
		require.NoError(t, newRows.Put(ctx, 1, newer{Name: 7}))
		byName := must(table.OpenIndex(ctx, lastingAccounts(db), "name", nameOf))(t)
		equal(t, "hits", hitKeys(t, byName.Scan(ctx, table.Range[string]{})), nil)
		time.Sleep(time.Second)

		byText := must(table.OpenIndex(ctx, newRows, "name", func(_ int, u newer) []string {
			return []string{fmt.Sprint(u.Name)}
		}))(t)
		equal(t, "row", must(byText.Get(ctx, "7"))(t).Key, 1)
		time.Sleep(time.Second)
		wantDecodeError(t, errorOf(byName.Get(ctx, "7")), string(must(newRows.Key(1))(t)))
	})
}

func TestPanicOfAnIndexFunction(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, rows := t.Context(), lastingAccounts(db)
		firstTag := func(_ int, u account) []string { return []string{u.Tags[0]} }
		byTag := must(table.OpenIndex(ctx, rows, "tag", firstTag))(t)
		wantRefusal(t, rows.Put(ctx, 1, account{}), "panic")
		require.NoError(t, olderAccounts(db).Put(ctx, 1, account{}))
		wantRefusal(t, errorOf(byTag.Get(ctx, "t")), "panic")
	})
}
