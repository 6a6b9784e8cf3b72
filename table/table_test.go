package table_test

import (
	"context"
	"errors"
	"go/build"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cache"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

func TestRows(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, orders := t.Context(), table.New[uint64, Order](db, "order/")
		ada, grace := Order{Customer: "Ada"}, Order{Customer: "Grace"}

		require.NoError(t, orders.Insert(ctx, 7, ada))
		wantError(t, orders.Insert(ctx, 7, grace), skiff.ErrConflict)
		wantValue(t, orders, 7, ada)

		require.NoError(t, orders.Put(ctx, 7, grace))
		wantValue(t, orders, 7, grace)

		require.NoError(t, orders.Delete(ctx, 7))
		require.NoError(t, orders.Delete(ctx, 7))
		if _, err := orders.Get(ctx, 7); err != skiff.ErrNotFound || err != leveldb.ErrNotFound {
			t.Errorf("a deleted row: got %v, want ErrNotFound", err)
		}
	})
}

func TestRawTableIsASublevel(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		sub := table.New[[]byte, []byte](db, "\xff").WithKeys(table.Raw{}).WithValues(table.Raw{})
		require.NoError(t, db.Put([]byte("\xfe"), nil, nil))

		keys := [][]byte{{}, {0}, {1}, {0xff, 0xff}}
		for _, k := range keys {
			require.NoError(t, sub.Put(t.Context(), k, k))
			stored, err := db.Get(append([]byte{0xff}, k...), nil)
			require.NoError(t, err)
			equal(t, "stored", string(stored), string(k))
		}

		equal(t, "keys, kept after the loop", keysOf(t, sub.Scan(t.Context(), table.Range[[]byte]{})), keys)
	})
}

// Random ranges return what a filter over a sorted slice returns, also in a transaction.
func TestScanMatchesModel(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, numbers := t.Context(), table.New[int, int](db, "n/")
		all := []int{math.MinInt, -10, -9, -1, 0, 1, 9, 10, math.MaxInt}
		for _, n := range all {
			require.NoError(t, numbers.Put(ctx, n, n))
		}
		require.NoError(t, errors.Join(db.Put([]byte("n."), nil, nil), db.Put([]byte("n0"), nil, nil))) // neighbours

		rnd := rand.New(rand.NewPCG(1, 2))
		bound := func() *int { return []*int{nil, new(rnd.IntN(24) - 12), &all[rnd.IntN(len(all))]}[rnd.IntN(3)] }
		for range 100 {
			r := table.Range[int]{
				From:    bound(),
				To:      bound(),
				Reverse: rnd.IntN(2) == 0,
				Limit:   rnd.IntN(6),
				Prefix:  []string{"", "", "-"}[rnd.IntN(3)],
			}

			want := slices.DeleteFunc(slices.Clone(all), func(n int) bool {
				return r.From != nil && n < *r.From || r.To != nil && n >= *r.To || r.Prefix != "" && n >= 0
			})
			if r.Reverse {
				slices.Reverse(want)
			}

			last := rnd.IntN(24) - 12
			rest := slices.DeleteFunc(slices.Clone(want), func(n int) bool {
				return n == last || n < last != r.Reverse
			})
			if r.Limit > 0 {
				want, rest = want[:min(r.Limit, len(want))], rest[:min(r.Limit, len(rest))]
			}

			require.NoError(t, db.View(ctx, func(tx *skiff.Tx) error {
				inTx := numbers.WithTx(tx)
				if got, bound := keysOf(t, numbers.Scan(ctx, r)),
					keysOf(t, inTx.Scan(r)); !slices.Equal(got, want) || !slices.Equal(bound, want) {
					t.Errorf("%+v: got %v, in a transaction %v, want %v", r, got, bound, want)
				}
				if got, bound := keysOf(t, numbers.ScanAfter(ctx, last, r)),
					keysOf(t, inTx.ScanAfter(last, r)); !slices.Equal(got, rest) || !slices.Equal(bound, rest) {
					t.Errorf("%+v after %d: got %v, in a transaction %v, want %v", r, last, got, bound, rest)
				}

				n, err := numbers.Count(ctx, r)
				nInTx, errInTx := inTx.Count(r)
				equal(t, "counts", []int64{n, nInTx}, []int64{int64(len(want)), int64(len(want))})
				return errors.Join(err, errInTx)
			}))
		}
	})
}

func TestPaginationEnds(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, words := t.Context(), table.New[string, int](db, "")
		all := []string{"", "\x00", "a", "a\x00", "a\x00\x00", "ab", "\xff"}
		for _, key := range all {
			require.NoError(t, words.Put(ctx, key, 0))
		}

		for _, reverse := range []bool{false, true} {
			r := table.Range[string]{Limit: 1, Reverse: reverse}
			var got []string
			page := keysOf(t, words.Scan(ctx, r))
			for len(page) > 0 && len(got) <= len(all) {
				got = append(got, page...)
				page = keysOf(t, words.ScanAfter(ctx, page[0], r))
			}

			equal(t, "pages", got, all)
			slices.Reverse(all)
		}
	})
}

func TestHasAndCountDoNotDecode(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, numbers := t.Context(), table.New[string, int](db, "n/")
		require.NoError(t, db.Put([]byte("n/bad"), []byte("{"), nil))

		require.NoError(t, db.View(ctx, func(tx *skiff.Tx) error {
			for key, want := range map[string]bool{"bad": true, "missing": false} {
				has, err := numbers.Has(ctx, key)
				inTx, errInTx := numbers.WithTx(tx).Has(key)
				require.NoError(t, errors.Join(err, errInTx))
				equal(t, key, []bool{has, inTx}, []bool{want, want})
			}
			return nil
		}))

		n, err := numbers.Count(ctx, table.Range[string]{})
		require.NoError(t, err)
		equal(t, "count", n, 1)
	})
}

// On a link that needs 8 s for the values, Count returns sooner. The clock is simulated.
func TestCountFetchesNoValues(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		files := table.New[int, []byte](c.DB(0), "file/").WithValues(table.Raw{})
		for i := range 8 {
			value := make([]byte, 100_000)
			rand.NewChaCha8([32]byte{byte(i)}).Read(value)
			require.NoError(t, files.Put(t.Context(), i, value))
		}
		files = files.WithDB(c.Client())
		c.SetLinks(skifftest.Link{Bandwidth: 100_000})

		begun := time.Now()
		n, err := files.Count(t.Context(), table.Range[int]{})
		if took := time.Since(begun); n != 8 || err != nil || took >= time.Second {
			t.Errorf("counted %d rows in %v: got %v, want 8 rows within 1s", n, took, err)
		}
	})
}

func TestDeleteRange(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, numbers := t.Context(), table.New[int, int](db, "n/")
		require.NoError(t, errors.Join(db.Put([]byte("n."), nil, nil), db.Put([]byte("n0"), nil, nil))) // neighbours

		for name, deleteRange := range map[string]func(table.Range[int]) (int64, error){
			"table": func(r table.Range[int]) (int64, error) { return numbers.DeleteRange(ctx, r) },
			"transaction": func(r table.Range[int]) (n int64, err error) {
				err = db.Update(ctx, func(tx *skiff.Tx) error {
					n, err = numbers.WithTx(tx).DeleteRange(r)
					return err
				})
				return n, err
			},
		} {
			_, err := numbers.PutAll(ctx, slices.All(make([]int, 6)))
			require.NoError(t, err)

			_, err = deleteRange(table.Range[int]{Limit: 1})
			wantError(t, err, skiff.ErrRejected)

			for _, step := range []struct {
				r       table.Range[int]
				deleted int64
				left    []int
			}{
				{table.Range[int]{From: new(4), To: new(2)}, 0, []int{0, 1, 2, 3, 4, 5}},
				{table.Range[int]{From: new(2), To: new(4), Reverse: true}, 2, []int{0, 1, 4, 5}},
				{table.Range[int]{}, 4, nil},
			} {
				deleted, err := deleteRange(step.r)
				require.NoError(t, err)
				equal(t, name+": deleted", deleted, step.deleted)
				equal(t, name+": left", keysOf(t, numbers.Scan(ctx, table.Range[int]{})), step.left)
			}
		}

		raw := table.New[[]byte, []byte](db, "").WithKeys(table.Raw{}).WithValues(table.Raw{})
		equal(t, "neighbours", keysOf(t, raw.Scan(ctx, table.Range[[]byte]{})), [][]byte{[]byte("n."), []byte("n0")})
	})
}

func TestKeyServesConditionsAndCaches(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		ctx, db := t.Context(), c.DB(0)
		numbers := table.New[int, int](db, "n/")
		key, err := numbers.Key(7)
		require.NoError(t, err)
		guarded := numbers.WithDB(db.While(skiff.IfPresent(key)))
		wantError(t, guarded.Put(ctx, 8, 0), skiff.ErrConditionEnded)
		require.NoError(t, errors.Join(numbers.Put(ctx, 7, 49), guarded.Put(ctx, 8, 0)))

		local, err := cache.Open(ctx, db, nil)
		require.NoError(t, err)
		defer local.Close()
		value, _ := local.Get(string(key))
		equal(t, "cached", value, "49")
	})
}

type shutdownError struct{}

func (shutdownError) Error() string { return "shutting down" }

func TestCanceledContext(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		numbers := table.New[int, int](db, "n/")
		ctx, cancel := context.WithCancelCause(t.Context())
		_, during := numbers.Update(ctx, 1, func(int, bool) (int, error) {
			cancel(shutdownError{})
			return 1, nil
		})

		for name, err := range map[string]error{
			"during Update": during,
			"Update":        errorOf(numbers.Update(ctx, 1, increment)),
			"Get":           errorOf(numbers.Get(ctx, 1)),
			"Has":           errorOf(numbers.Has(ctx, 1)),
			"Count":         errorOf(numbers.Count(ctx, table.Range[int]{})),
			"DeleteRange":   errorOf(numbers.DeleteRange(ctx, table.Range[int]{})),
			"PutAll":        errorOf(numbers.PutAll(ctx, slices.All([]int{1}))),
			"Put":           numbers.Put(ctx, 1, 1),
		} {
			if !errors.Is(err, context.Canceled) || !errors.As(err, new(shutdownError)) ||
				errors.Is(err, skiff.ErrUnreachable) {
				t.Errorf("%s: got %v, want context.Canceled and a shutdownError, and not ErrUnreachable", name, err)
			}
		}
	})
}

func TestScanWithoutPrefix(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		all := table.New[string, int](db, "")
		require.NoError(t, errors.Join(all.Put(t.Context(), "", 1), all.Put(t.Context(), "a", 2)))
		equal(t, "all", keysOf(t, all.Scan(t.Context(), table.Range[string]{})), []string{"", "a"})
		equal(t, "below the empty key", keysOf(t, all.Scan(t.Context(), table.Range[string]{To: new("")})), nil)
	})
}

func TestScanReadsOneSnapshot(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, numbers := t.Context(), table.New[int, int](db, "n/")
		require.NoError(t, errors.Join(numbers.Put(ctx, 1, 0), numbers.Put(ctx, 2, 0)))

		rows := numbers.Scan(ctx, table.Range[int]{})
		var seen []int
		for row, err := range rows {
			require.NoError(t, errors.Join(err, numbers.Delete(ctx, 2), numbers.Put(ctx, 3, 0)))
			seen = append(seen, row.Key)
		}
		equal(t, "first loop", seen, []int{1, 2})
		equal(t, "second loop", keysOf(t, rows), []int{1, 3})

		for range 1100 { // more than a client may have open
			for range rows {
				break
			}
		}
		equal(t, "after many breaks", keysOf(t, rows), []int{1, 3})
	})
}

func TestScanEndsWithAnError(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		numbers := table.New[int, int](db, "n/")
		require.NoError(t, errors.Join(numbers.Put(ctx, 1, 0), numbers.Put(ctx, 2, 0), numbers.Put(ctx, 3, 0)))

		errorsOf := func(r table.Range[int]) (errs []error) {
			for _, err := range numbers.Scan(ctx, r) {
				errs = append(errs, err)
				cancel()
			}
			return errs
		}

		if errs := errorsOf(table.Range[int]{}); len(errs) != 2 || errs[0] != nil ||
			!errors.Is(errs[1], context.Canceled) {
			t.Errorf("canceled in the loop: got %v, want one row, then context.Canceled", errs)
		}
		if errs := errorsOf(table.Range[int]{}); len(errs) != 1 || !errors.Is(errs[0], context.Canceled) {
			t.Errorf("canceled before: got %v, want only context.Canceled", errs)
		}
		if errs := errorsOf(table.Range[int]{Limit: -1}); len(errs) != 1 ||
			!errors.As(errs[0], new(*skiff.OptionError)) || !errors.Is(errs[0], skiff.ErrRejected) {
			t.Errorf("a negative limit: got %v, want one OptionError", errs)
		}
	})
}

func TestRowsThatDoNotDecode(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		const badKey, badValue = "n/0", "n/00000000000000000001"
		ctx, numbers := t.Context(), table.New[int, int](db, "n/")
		require.NoError(t, errors.Join(
			db.Put([]byte(badKey), []byte("1"), nil),
			db.Put([]byte(badValue), []byte("{"), nil),
			numbers.Put(ctx, 2, 20),
		))

		var rows []table.Row[int, int]
		var errs []error
		for row, err := range numbers.Scan(ctx, table.Range[int]{}) {
			rows, errs = append(rows, row), append(errs, err)
		}
		equal(t, "rows", rows, []table.Row[int, int]{{}, {Key: 1}, {Key: 2, Value: 20}})
		wantDecodeError(t, errs[0], badKey)
		wantDecodeError(t, errs[1], badValue)
		require.NoError(t, errs[2])

		_, err := numbers.Get(ctx, 1)
		wantDecodeError(t, err, badValue)
		if !strings.Contains(err.Error(), badValue) {
			t.Errorf("%q does not name the key", err)
		}

		_, err = numbers.Update(ctx, 1, increment)
		wantDecodeError(t, err, badValue)
	})
}

func TestWhatDoesNotEncodeIsRejected(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		ctx, db := t.Context(), c.DB(0)
		floats := table.New[float64, int](db, "f/").WithKeys(nil).WithValues(nil)

		_, getErr := floats.Get(ctx, 1)
		_, updateErr := floats.Update(ctx, 1, increment)
		_, hasErr := floats.Has(ctx, 1)
		_, keyErr := floats.Key(1)
		errs := []error{
			getErr, updateErr, hasErr, keyErr, floats.Put(ctx, 1, 1), floats.Insert(ctx, 1, 1), floats.Delete(ctx, 1),
		}
		for _, r := range []table.Range[float64]{{From: new(1.0)}, {To: new(1.0)}} {
			for _, err := range floats.Scan(ctx, r) {
				errs = append(errs, err)
			}
		}

		require.NoError(t, db.Update(ctx, func(tx *skiff.Tx) error {
			errs = append(errs,
				floats.WithTx(tx).Put(1, 1), floats.WithTx(tx).Insert(1, 1), floats.WithTx(tx).Delete(1))
			return nil
		}))

		equal(t, "errors", len(errs), 12)
		for _, err := range errs {
			wantError(t, err, skiff.ErrRejected)
			if !strings.Contains(err.Error(), "WithKeys") {
				t.Errorf("%q does not say what to do", err)
			}
		}

		values := table.New[int, float64](db, "v/")
		wantError(t, values.Put(ctx, 1, math.NaN()), skiff.ErrRejected)
		_, err := values.Update(ctx, 1, func(float64, bool) (float64, error) { return math.NaN(), nil })
		wantError(t, err, skiff.ErrRejected)
		equal(t, "written", keysOf(t, table.New[string, any](db, "").Scan(ctx, table.Range[string]{})), nil)
	})
}

func TestTablesShareATransaction(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, a, b := t.Context(), table.New[string, int](db, "a/"), table.New[string, int](db, "b/")
		require.NoError(t, errors.Join(a.Put(ctx, "k", 1), b.Put(ctx, "taken", 0)))

		runs := 0
		move := func(to string) error {
			return db.Update(ctx, func(tx *skiff.Tx) error {
				n, err := a.WithTx(tx).Get("k")
				if runs++; runs == 2 {
					require.NoError(t, a.Put(ctx, "k", 2)) // a conflict
				}
				return errors.Join(err, a.WithTx(tx).Delete("k"), b.WithTx(tx).Insert(to, n))
			})
		}

		wantError(t, move("taken"), skiff.ErrConflict)
		wantValue(t, a, "k", 1)

		require.NoError(t, move("free"))
		equal(t, "runs", runs, 3)
		wantValue(t, b, "free", 2)
		equal(t, "left", keysOf(t, a.Scan(ctx, table.Range[string]{})), nil)
	})
}

// A table has the options of its handle, also in a transaction.
func TestTTL(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, withTTL := t.Context(), db.WithTTL(time.Second)
		expiring, lasting := table.New[string, int](withTTL, "n/"), table.New[string, int](db.WithoutTTL(), "n/")

		update := func(tb *table.Table[string, int], key string) error {
			_, err := tb.Update(ctx, key, increment)
			return err
		}

		require.NoError(t, errors.Join(
			expiring.Put(ctx, "put", 1), expiring.Insert(ctx, "insert", 1), update(expiring, "update"),
			withTTL.Update(ctx, func(tx *skiff.Tx) error { return lasting.WithTx(tx).Put("stays: tx", 1) }),
			db.Update(ctx, func(tx *skiff.Tx) error { return expiring.WithTx(tx).Put("tx", 1) }),
			lasting.WithDB(withTTL).Put(ctx, "one row", 1), update(lasting.WithDB(withTTL), "one update"),
			expiring.Put(ctx, "stays: update", 1), update(lasting, "stays: update"),
		))

		time.Sleep(5 * time.Second)
		equal(t, "left", keysOf(t, lasting.Scan(ctx, table.Range[string]{})), []string{"stays: tx", "stays: update"})
	})
}

// Package hook lists the functions of package skiff that are not public API. The other internal
// packages give no access to a node or a client.
func TestUsesOnlyThePublicAPI(t *testing.T) {
	allowed := []string{
		"kv/hook",
		"kv/reopen",             // needs only public errors
		"kv/session",            // Shared and ErrCallerLeft, for the group commit of Update
		"kv/txn",                // Versioned, a result of the hooks
		"statemachine/indexing", // the format of an index's records
		"storage/keyspace",      // the name of their key space
	}

	pkg, err := build.ImportDir(".", 0)
	require.NoError(t, err)
	for _, path := range pkg.Imports {
		name, isInternal := strings.CutPrefix(path, "github.com/skiffdb/skiff/internal/")
		if isInternal && !slices.Contains(allowed, name) {
			t.Errorf("package table must not import %s", path)
		}
	}
}

// A raw row key shares no memory with the key in the row's error.
func TestDecodeErrorOwnsItsKey(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		require.NoError(t, c.DB(0).Put([]byte("t/k"), []byte("not JSON"), nil))

		var last error
		for row, err := range table.New[[]byte, []byte](c.DB(0), "t/").WithKeys(table.Raw{}).
			Scan(t.Context(), table.Range[[]byte]{}) {
			clear(row.Key)
			last = err
		}
		wantDecodeError(t, last, "t/k")
	})
}
