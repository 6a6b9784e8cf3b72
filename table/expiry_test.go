package table_test

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

type expiringRow struct{ Expires time.Time }

type expiringTable = table.Table[int, expiringRow]

func newExpiring(db *skiff.DB) *expiringTable {
	return table.New[int, expiringRow](db, "session/").WithExpiry(func(r expiringRow) time.Time { return r.Expires })
}

// writesOf returns each way to write a new row.
func writesOf(ctx context.Context, db *skiff.DB, rows *expiringTable) []func(int, expiringRow) error {
	return []func(int, expiringRow) error{
		func(k int, v expiringRow) error { return rows.Put(ctx, k, v) },
		func(k int, v expiringRow) error { return rows.Insert(ctx, k, v) },
		func(k int, v expiringRow) error { return errorOf(rows.CompareAndSwap(ctx, k, 0, v)) },
		func(k int, v expiringRow) error {
			return errorOf(rows.PutAll(ctx, maps.All(map[int]expiringRow{k: v})))
		},
		func(k int, v expiringRow) error {
			return errorOf(rows.Update(ctx, k, func(expiringRow, bool) (expiringRow, error) { return v, nil }))
		},
		func(k int, v expiringRow) error { // too slow for the group commit
			return errorOf(rows.Update(ctx, k, func(expiringRow, bool) (expiringRow, error) {
				time.Sleep(110 * time.Millisecond)
				return v, nil
			}))
		},
		func(k int, v expiringRow) error {
			return db.Update(ctx, func(tx *skiff.Tx) error { return rows.WithTx(tx).Put(k, v) })
		},
		func(k int, v expiringRow) error {
			return db.Update(ctx, func(tx *skiff.Tx) error { return rows.WithTx(tx).Insert(k, v) })
		},
	}
}

func TestEachWriteKeepsTheDeadline(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		rows, begun := newExpiring(db.WithTTL(20*time.Second)), time.Now()
		writes := writesOf(t.Context(), db, rows)

		past, soon, later, tooFar :=
			begun.Add(-time.Hour), begun.Add(10*time.Second), begun.Add(30*time.Second), begun.AddDate(500, 0, 0)
		for d, deadline := range []time.Time{past, soon, {}, tooFar, later} {
			for w, write := range writes {
				require.NoError(t, write(d*len(writes)+w, expiringRow{deadline}))
			}
		}

		for _, step := range []struct{ second, deadlinesLeft int }{
			{second: 5, deadlinesLeft: 4},
			{second: 9, deadlinesLeft: 4},
			{second: 13, deadlinesLeft: 3},
			{second: 19, deadlinesLeft: 3},
			{second: 26, deadlinesLeft: 1},
			{second: 29, deadlinesLeft: 1},
			{second: 35, deadlinesLeft: 0},
		} {
			time.Sleep(time.Until(begun.Add(time.Duration(step.second) * time.Second)))
			wantCount(t, rows.WithExpiry(nil), int64(step.deadlinesLeft*len(writes)))
		}
	})
}

// A migration that rewrites each row must not make it permanent. Clearing the deadline does.
func TestUpdateKeepsOrClearsTheDeadline(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		rows, row := newExpiring(db), expiringRow{time.Now().Add(10 * time.Second)}
		require.NoError(t, errors.Join(rows.Put(t.Context(), 1, row), rows.Put(t.Context(), 2, row)))

		time.Sleep(5 * time.Second)
		require.NoError(t, errorOf(rows.Update(t.Context(), 1, func(r expiringRow, _ bool) (expiringRow, error) {
			return r, nil
		})))
		require.NoError(t, errorOf(rows.Update(t.Context(), 2, func(expiringRow, bool) (expiringRow, error) {
			return expiringRow{}, nil
		})))

		time.Sleep(7 * time.Second)
		equal(t, "keys", keysOf(t, rows.WithExpiry(nil).Scan(t.Context(), table.Range[int]{})), []int{2})
	})
}

// The number of leases depends on the range of the deadlines, not on the number of rows.
func TestRowsWithDifferentDeadlinesShareLeases(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		rows, random := newExpiring(c.DB(0)), rand.New(rand.NewPCG(1, 2))

		written, err := rows.PutAll(t.Context(), func(yield func(int, expiringRow) bool) {
			for i := 0; i < 5000 && yield(i, expiringRow{
				time.Now().Add(time.Hour + time.Duration(random.Int64N(int64(30*24*time.Hour)))),
			}); i++ {
				continue
			}
		})
		require.NoError(t, err)
		equal(t, "written", written, 5000)

		leases := 0
		for _, err := range c.DB(0).Leases().All(t.Context()) {
			require.NoError(t, err)
			leases++
		}
		if leases > 145 { // their expiry times are at least 4.76% apart, over a range of 1 to 721 hours
			t.Errorf("got %d leases, want at most 145", leases)
		}
	})
}

// The batch needs about 60 leases. They must not take a round trip each.
func TestPutAllGrantsItsLeasesTogether(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *skifftest.Cluster) {
		rows, start := newExpiring(c.DB((c.WaitLeader()+1)%3)), time.Now()
		c.SetLinks(skifftest.Link{Delay: 10 * time.Millisecond})
		ctx, cancel := context.WithTimeout(t.Context(), 600*time.Millisecond) // on the fake clock: 30 round trips
		defer cancel()

		_, err := rows.PutAll(ctx, func(yield func(int, expiringRow) bool) {
			for i := 0; i < 1000 && yield(i, expiringRow{start.Add(time.Duration(i) * 60 * time.Millisecond)}); i++ {
				continue
			}
		})
		require.NoError(t, err)
	})
}

// An expired row gets a TTL of one second, and its batch takes three.
func TestPutAllIsSlowerThanATTL(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		c.SetLinks(skifftest.Link{Bandwidth: 200 << 10})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		files := table.New[int, []byte](c.Client(), "file/").WithValues(table.Raw{}).
			WithExpiry(func(v []byte) time.Time {
				return time.Now().Add(time.Duration(len(v)) * time.Second)
			})

		require.NoError(t, errorOf(files.PutAll(ctx, maps.All(map[int][]byte{1: {}, 2: make([]byte, 600<<10)}))))
		time.Sleep(10 * time.Second)
		wantCount(t, files.WithExpiry(nil), 1)
	})
}

func TestPutAllWithExpiryKeepsOrderAndCount(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		deadline := time.Now().Add(time.Hour)
		files := table.New[int, []byte](c.DB(0), "file/").WithValues(table.Raw{}).
			WithExpiry(func([]byte) time.Time { return deadline })

		written, err := files.PutAll(t.Context(), func(yield func(int, []byte) bool) {
			_ = yield(1, []byte("old")) && yield(1, []byte("new")) && yield(2, make([]byte, 9<<20)) && yield(3, nil)
		})
		if !errors.Is(err, skiff.ErrTooLarge) || written != 2 {
			t.Errorf("got %d, %v; want 2 rows and ErrTooLarge", written, err)
		}

		wantValue(t, files, 1, []byte("new"))
		wantCount(t, files, 1)
	})
}

// Of concurrent swaps of one version, one wins, and its version belongs to its value.
func TestCompareAndSwap(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		numbers := table.New[string, int](db, "n/")
		_, _, err := numbers.GetVersioned(t.Context(), "k")
		wantError(t, err, skiff.ErrNotFound)

		first, err := numbers.CompareAndSwap(t.Context(), "k", 0, -1)
		require.NoError(t, err)

		var swaps sync.WaitGroup
		versions, errs := make([]uint64, 8), make([]error, 8)
		for i := range versions {
			swaps.Go(func() { versions[i], errs[i] = numbers.CompareAndSwap(t.Context(), "k", first, i) })
		}
		swaps.Wait()

		winner, version, err := numbers.GetVersioned(t.Context(), "k")
		require.NoError(t, errors.Join(err, errs[winner]))
		equal(t, "version", versions[winner], version)
		for i, err := range errs {
			if i != winner && !errors.Is(err, skiff.ErrConflict) {
				t.Errorf("swap %d: got %v, want ErrConflict", i, err)
			}
		}
	})
}
