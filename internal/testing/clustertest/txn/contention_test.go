package txn_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/load"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

// withLatency runs a test on three members with round trips of 2 ms and syncs of 1 ms. dbs[0] leads.
func withLatency(t *testing.T, test func(t *testing.T, c *skifftest.Cluster, dbs []*skiff.DB)) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		leader := c.WaitLeader()
		c.SetLinks(skifftest.Link{Delay: time.Millisecond, Jitter: 50 * time.Microsecond})
		var dbs []*skiff.DB
		for i := range 3 {
			c.SlowDisk(i, time.Millisecond)
			dbs = append(dbs, c.DB((leader+i)%3))
			clustertest.MustPut(t, dbs[i], "session", "open")
		}
		test(t, c, dbs)
	})
}

// loop runs callers until the test ends. during sleeps, and returns each caller's successes meanwhile.
func loop(t *testing.T, callers int, call func(caller int) error) (during func(time.Duration) []int64) {
	successes := make([]atomic.Int64, callers)
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	for i := range callers {
		running.Go(func() {
			for t.Context().Err() == nil {
				if call(i) == nil {
					successes[i].Add(1)
				}
			}
		})
	}

	return func(d time.Duration) (counts []int64) {
		for i := range successes {
			successes[i].Store(0)
		}
		time.Sleep(d)
		for i := range successes {
			counts = append(counts, successes[i].Load())
		}
		return counts
	}
}

func sum(counts []int64) (total int64) {
	for _, n := range counts {
		total += n
	}
	return total
}

// Each transaction reads two shared settings, and writes its own row. Changes of the settings must
// not make them queue for good.
func TestReadersOfSettingRecover(t *testing.T) {
	withLatency(t, func(t *testing.T, _ *skifftest.Cluster, dbs []*skiff.DB) {
		during := loop(t, 12, func(caller int) error {
			return dbs[caller%3].Update(t.Context(), func(tx *skiff.Tx) error {
				_, errA := tx.Has([]byte("a"))
				_, errB := tx.Has([]byte("b"))
				return errors.Join(errA, errB, tx.Put(fmt.Append(nil, "row", caller), nil))
			})
		})
		before := sum(during(time.Second / 2))
		for _, test := range []struct {
			changes  []string
			recovery time.Duration
		}{
			{[]string{"a"}, time.Second / 4},
			{[]string{"a", "a", "b", "b", "a", "a"}, time.Second},
		} {
			for _, setting := range test.changes {
				clustertest.MustPut(t, dbs[0], setting, "new")
			}
			time.Sleep(test.recovery)
			if after := sum(during(time.Second / 2)); after < before*9/10 {
				t.Errorf("%d commits before the changes of %v and %d after them, want 90%%", before, test.changes, after)
			}
		}
	})
}

// A key gets three times its capacity. Turns must not go to callers that are about to give up.
func TestHotKeyAboveCapacity(t *testing.T) {
	withLatency(t, func(t *testing.T, _ *skifftest.Cluster, dbs []*skiff.DB) {
		const capacity, settling, measured = 128, 2 * time.Second, 2 * time.Second
		var next atomic.Int64
		settled := time.Now().Add(settling)
		calls := load.Open(3*capacity, settling+measured, time.Second, func(ctx context.Context) error {
			return dbs[next.Add(1)%3].Update(ctx, count)
		})
		committed := calls.Succeeded().Where(func(c load.Call) bool {
			at := c.Began.Add(c.Took).Sub(settled)
			return at >= 0 && at < measured
		})
		if rate := float64(len(committed)) / measured.Seconds(); rate < 0.7*capacity {
			t.Errorf("%.0f commits a second, want 70%% of %d", rate, capacity)
		}
	})
}

// The callers wait for three quarters of their timeout. A queue that served its newest waiters after a
// timeout would keep causing further ones.
func TestHotKeyRecoversFromAStall(t *testing.T) {
	withLatency(t, func(t *testing.T, c *skifftest.Cluster, dbs []*skiff.DB) {
		setSyncs := func(d time.Duration) {
			for _, i := range c.Members() {
				c.SlowDisk(i, d)
			}
		}
		time.AfterFunc(2*time.Second, func() { setSyncs(100 * time.Millisecond) })
		time.AfterFunc(2500*time.Millisecond, func() { setSyncs(time.Millisecond) })
		recovered := time.Now().Add(6 * time.Second)
		var next atomic.Int64
		calls := load.Closed(95, 8*time.Second, time.Second, func(ctx context.Context) error {
			return dbs[next.Add(1)%3].Update(ctx, count)
		})
		if late := calls.Since(recovered); len(late.Failed()) > 0 {
			t.Errorf("got %v, want no failure", late)
		}
	})
}

// No caller starves with the remedies of docs/performance.md.
func TestRemediesForStarvation(t *testing.T) {
	testmode.OnlyDeep(t)
	increment := func(n int, _ bool) (int, error) { return n + 1, nil }
	locked := func(slowCaller int) func(context.Context, *skiff.DB, *table.Table[int, int], int) error {
		return func(ctx context.Context, db *skiff.DB, _ *table.Table[int, int], caller int) error {
			counterLock, err := lock.Take(ctx, db, "counter", lock.Options{})
			if err != nil {
				return err
			}
			defer counterLock.Close(ctx)
			return db.Update(ctx, func(tx *skiff.Tx) error {
				if caller == slowCaller {
					time.Sleep(600 * time.Millisecond)
				}
				return count(tx)
			})
		}
	}

	for name, test := range map[string]struct {
		callers  int
		byClient bool
		least    int64 // successes of each caller in three seconds
		call     func(ctx context.Context, db *skiff.DB, rows *table.Table[int, int], caller int) error
	}{
		"a sequence": {24, false, 20, func(ctx context.Context, _ *skiff.DB, rows *table.Table[int, int], _ int) error {
			n, err := rows.Update(ctx, 0, increment)
			if err != nil {
				return err
			}
			return rows.Insert(ctx, n, 0)
		}},
		"a loop at the leader": {2, false, 20, locked(-1)},
		"a long transaction":   {6, false, 3, locked(1)},
		"a client's other keys": {100, true, 20, func(ctx context.Context, db *skiff.DB, rows *table.Table[int, int], caller int) error {
			if caller < 3 {
				return db.Update(ctx, count)
			}
			_, err := rows.Update(ctx, 0, increment)
			return err
		}},
	} {
		t.Run(name, func(t *testing.T) {
			withLatency(t, func(t *testing.T, c *skifftest.Cluster, dbs []*skiff.DB) {
				if test.byClient {
					dbs = []*skiff.DB{c.Client()}
				}
				var tables []*table.Table[int, int]
				for _, db := range dbs {
					tables = append(tables, table.New[int, int](db, "rows/"))
				}

				counts := loop(t, test.callers, func(i int) error {
					return test.call(t.Context(), dbs[i%len(dbs)], tables[i%len(dbs)], i)
				})(3 * time.Second)
				t.Log(counts)
				if slices.Min(counts) < test.least {
					t.Errorf("want at least %d successes of each caller", test.least)
				}
			})
		})
	}
}
