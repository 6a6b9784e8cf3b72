package lock_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/skifftest"
)

// Each case begins 4 s into a period of 10 s, and lasts 30 s.
func TestEvery(t *testing.T) {
	t.Parallel()
	const period = 10 * time.Second
	for _, tc := range []struct {
		name      string
		processes int
		takes     time.Duration // of each run
		failures  int           // of the first runs
		panics    int           // of the first runs
		last      time.Duration // if not 0, the recorded success, from the begin of the period
		want      []int         // when the runs begin, in seconds from the begin of the period
	}{
		{name: "three processes", processes: 3, want: []int{4, 10, 20, 30}},
		{name: "run that ends in the next period", processes: 2, takes: 7 * time.Second, want: []int{4, 11, 20, 30}},
		{name: "backoff", processes: 1, failures: 3, want: []int{4, 5, 7, 11, 20, 30}},
		{name: "panic", processes: 1, panics: 3, want: []int{4, 5, 7, 11, 20, 30}},
		{name: "restart in the same period", processes: 1, last: time.Second, want: []int{10, 20, 30}},
		{name: "missed periods", processes: 1, last: -time.Hour, want: []int{4, 10, 20, 30}},
		{name: "success far in the future", processes: 1, last: time.Hour, want: []int{4, 10, 20, 30}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				db := skifftest.New(t, 1).Client()
				begin := time.Now().Truncate(period).Add(period)
				time.Sleep(time.Until(begin.Add(4 * time.Second)))
				if tc.last != 0 {
					last := begin.Add(tc.last).Format(time.RFC3339Nano)
					clustertest.MustPut(t, db.Extension("user/once"), "job", last)
				}

				ctx, cancel := context.WithTimeout(t.Context(), 3*period)
				defer cancel()
				runs := make(chan int, 100)
				job := func(context.Context, *skiff.DB) error {
					runs <- int(time.Since(begin) / time.Second)
					time.Sleep(tc.takes)
					if len(runs) <= tc.panics {
						panic("bad luck")
					}
					if len(runs) <= tc.failures {
						return skiff.ErrDenied // only the handle's own would stop Every
					}
					return nil
				}

				var processes sync.WaitGroup
				for range tc.processes {
					processes.Go(func() {
						if err := lock.Every(ctx, db, "job", period, job); err != nil {
							t.Error(err)
						}
					})
				}
				processes.Wait()

				var got []int
				for range len(runs) {
					got = append(got, <-runs)
				}
				if !slices.Equal(got, tc.want) {
					t.Errorf("the runs began at %v, want %v", got, tc.want)
				}
			})
		})
	}
}

// A process is cut off during its run. Another one repeats the run, and the first can write no more.
func TestEveryFencesALostRun(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 1)
		ctx, cancel := context.WithCancel(t.Context())
		var processes sync.WaitGroup
		defer processes.Wait()
		defer cancel()

		started, healed, lateWrite := make(chan string, 10), make(chan struct{}), make(chan error, 1)
		processes.Go(func() {
			_ = lock.Every(ctx, c.Client(), "job", 24*time.Hour, func(ctx context.Context, fenced *skiff.DB) error {
				started <- "client"
				<-ctx.Done()
				<-healed
				lateWrite <- fenced.Put([]byte("report"), nil, nil)
				return nil
			})
		})
		<-started

		c.Cut(skifftest.Client, 0)
		processes.Go(func() {
			_ = lock.Every(ctx, c.DB(0), "job", 24*time.Hour, func(context.Context, *skiff.DB) error {
				started <- "node"
				return nil
			})
		})
		if second := <-started; second != "node" {
			t.Errorf("the %s has repeated the run, want the node", second)
		}

		c.Heal()
		close(healed)
		if err := <-lateWrite; !errors.Is(err, skiff.ErrConditionEnded) {
			t.Errorf("the late write returned %v, want ErrConditionEnded", err)
		}
	})
}

// The cluster's clock is 25 s ahead, so its minutes begin at second 35 of the caller's.
func TestEveryFollowsTheClustersClock(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 1)
		c.Stop(0)
		c.SetClock(0, 25*time.Second)
		c.Restart(0)

		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var runs []time.Time
		require.NoError(t, lock.Every(ctx, c.DB(0), "job", time.Minute, func(context.Context, *skiff.DB) error {
			if runs = append(runs, time.Now()); len(runs) == 2 {
				cancel()
			}
			return nil
		}))

		if got := runs[1].Round(time.Second).Second(); got != 35 {
			t.Errorf("the second run began at second %d, want 35", got)
		}
	})
}

func TestEveryReturnsPermanentErrors(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 1, skifftest.WithTLS())
		every := func(period time.Duration) error {
			return lock.Every(clustertest.Context(t), c.Client(), "job", period, func(context.Context, *skiff.DB) error {
				t.Error("the job has run")
				return nil
			})
		}

		if err := every(0); err == nil {
			t.Error("got nil for a period of 0, want an error")
		}
		if err := every(time.Hour); !errors.Is(err, skiff.ErrDenied) {
			t.Errorf("got %v without permissions, want ErrDenied", err)
		}
		require.NoError(t, c.Client().Close())
		if err := every(time.Hour); !errors.Is(err, leveldb.ErrClosed) {
			t.Errorf("got %v on a closed handle, want ErrClosed", err)
		}
	})
}

func TestEveryRefusesInvalidArguments(t *testing.T) {
	clustertest.WantOptionError(t, lock.Every(t.Context(), nil, "", time.Hour, nil), "name")
	clustertest.WantOptionError(t, lock.Every(t.Context(), nil, "cleanup", 0, nil), "period")
}
