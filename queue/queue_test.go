package queue_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/queue"
	"github.com/skiffdb/skiff/skifftest"
)

func TestJobIsAddedOnlyIfItsTransactionCommits(t *testing.T) {
	onOneNode(t, func(t *testing.T, c *skifftest.Cluster) {
		db := c.Client()
		q := queue.New[int](db, prefix)
		for value, result := range []error{errTemp, nil} {
			err := db.Update(t.Context(), func(tx *skiff.Tx) error {
				return errors.Join(tx.Put([]byte("order"), nil), q.Add(tx, value, atOnce), result)
			})
			if !errors.Is(err, result) {
				t.Fatalf("Update returned %v, want %v", err, result)
			}
		}
		wantStats(t, db, queue.Stats{Due: 1})

		if j := next(t, collect(t, db, queue.Options{})); j.Value != 1 || j.Attempt != 1 || j.ID == "" {
			t.Errorf("got %+v, want the first attempt at job 1", j)
		}
		awaitDrained(t, db)
		wantStats(t, db, queue.Stats{Workers: 1})
	})
}

func TestJobsOutliveTheTTLOfTheirHandle(t *testing.T) {
	onOneNode(t, func(t *testing.T, c *skifftest.Cluster) {
		add(t, c.Client().WithTTL(time.Second), atOnce, 1)
		time.Sleep(time.Minute)

		if s := statsOf(t, c.Client()); s.Due != 1 || s.Lag.Round(time.Second) != time.Minute {
			t.Errorf("got %+v, want one job that has waited for a minute", s)
		}
	})
}

func TestInvalidArguments(t *testing.T) {
	onOneNode(t, func(t *testing.T, c *skifftest.Cluster) {
		db, ctx := c.Client(), clustertest.Context(t)
		addTo := func(prefix string, due time.Time) error {
			return db.Update(ctx, func(tx *skiff.Tx) error { return queue.New[int](db, prefix).Add(tx, 1, due) })
		}
		workOn := func(prefix string, o queue.Options) error { return queue.New[int](db, prefix).Work(ctx, o, nil) }

		clustertest.WantOptionError(t, addTo("", atOnce), "prefix")
		clustertest.WantOptionError(t, workOn("q\x00", queue.Options{}), "prefix")
		clustertest.WantOptionError(t, addTo(prefix, time.Now().AddDate(10_000, 0, 0)), "due")
		clustertest.WantOptionError(t, workOn(prefix, queue.Options{Concurrency: -1}), "Concurrency")
		clustertest.WantOptionError(t, workOn(prefix, queue.Options{TTL: time.Millisecond}), "TTL")
		clustertest.WantOptionError(t, db.Update(ctx, new(job).Done), "Job")
		clustertest.WantPairs(t, db, nil)
	})
}

// The keys are a stored format; see docs/internals/formats.md. Other keys under the prefix stay.
func TestStoredKeys(t *testing.T) {
	onOneNode(t, func(t *testing.T, c *skifftest.Cluster) {
		db := c.Client()
		for key, value := range map[string]string{
			"q/ready/2100-01-01T00:00:00.000000Z/A/0":                    "1",
			"q/scheduled/1999-01-01T00:00:00.000000Z/B/4":                "2\nrefused",
			"q/running/1999-01-01T00:00:00.000000Z/C/1/0123456789abcdef": "3",
			"q/scheduled/2100-01-01T00:00:00.000000Z/D/0":                "4",
			"q/dead/1999-01-01T00:00:00.000000Z/E/20":                    "5\nrefused",
			"q/ready/not a job":                                          "6",
			"q/other/ready/2100-01-01T00:00:00.000000Z/F/0":              "7",
		} {
			clustertest.MustPut(t, db, key, value)
		}
		wantStats(t, db, queue.Stats{Due: 2, Scheduled: 1, Running: 1, Dead: 1})

		type attempt struct {
			value, number int
			lastError     string
		}
		ran, got := collect(t, db, queue.Options{}), map[string]attempt{}
		for range 3 {
			j := next(t, ran)
			got[j.ID] = attempt{value: j.Value, number: j.Attempt, lastError: j.Error}
		}

		want := map[string]attempt{
			"A": {value: 1, number: 1},
			"B": {value: 2, number: 5, lastError: "refused"},
			"C": {value: 3, number: 2, lastError: queue.ErrWorkerLost.Error()},
		}
		if !maps.Equal(got, want) {
			t.Errorf("got the attempts %v, want %v", got, want)
		}
		clustertest.WantValue(t, db, "q/cluster", c.Node(0).Stats().ClusterID)
		clustertest.WantValue(t, db, "q/ready/not a job", "6")
	})
}

func TestFailingJobsBecomeDeadLetters(t *testing.T) {
	onOneNode(t, func(t *testing.T, c *skifftest.Cluster) {
		type oldMail struct{ To string }
		type newMail struct{ To, Subject any }
		db := c.Client()
		add(t, db, atOnce, newMail{To: "error", Subject: "kept"}, newMail{To: "panic", Subject: "kept"},
			newMail{To: true, Subject: "kept"}, newMail{To: "good"})

		calls := make(chan time.Time, 100)
		work(t, db, queue.Options{Retry: retryUpTo(3)}, func(_ context.Context, j *queue.Job[oldMail]) error {
			switch j.Value.To {
			case "error":
				calls <- time.Now()
				return errTemp
			case "panic":
				panic("poison")
			}
			return nil
		})
		awaitDrained(t, db)
		wantStats(t, db, queue.Stats{Dead: 3, Workers: 1})
		if first, second := next(t, calls), next(t, calls); second.Sub(first) < time.Second || len(calls) != 1 {
			t.Errorf("got %d calls, %v apart; want 3, with a backoff of a second", 2+len(calls), second.Sub(first))
		}

		undecodable := 0
		for j, err := range queue.New[oldMail](db, prefix).Dead(t.Context()) {
			if err != nil && j != nil {
				undecodable++
			}
		}
		if undecodable != 1 {
			t.Errorf("Dead yields %d jobs with an error, want 1", undecodable)
		}

		wantErrors := map[any]string{"error": "try again", "panic": "panic: poison", true: "decode job"}
		for j, err := range queue.New[newMail](db, prefix).Dead(t.Context()) {
			require.NoError(t, err)
			if want := wantErrors[j.Value.To]; j.Value.Subject != "kept" || j.Attempt != 3 || !strings.HasPrefix(j.Error, want) {
				t.Errorf("got %+v, want the whole payload, 3 attempts and the error %q", j, want)
			}

			require.NoError(t, db.Update(t.Context(), j.Done))
			if err := db.Update(t.Context(), j.Done); !errors.Is(err, skiff.ErrConditionEnded) {
				t.Errorf("a second Done returned %v, want ErrConditionEnded", err)
			}
		}
		wantStats(t, db, queue.Stats{Workers: 1})
	})
}

func TestPayloadAtTheLimitIsRetried(t *testing.T) {
	const limit = 1000
	small := skifftest.WithOptions(func(_ int, o *skiff.Options) { o.MaxValueSize = limit })
	onOneNode(t, func(t *testing.T, c *skifftest.Cluster) {
		db := c.DB(0)
		add(t, db, atOnce, strings.Repeat("x", limit-len(`""`)))
		work(t, db, queue.Options{Retry: retryUpTo(2)}, func(context.Context, *queue.Job[string]) error { return errTemp })

		awaitDrained(t, db)
		wantStats(t, db, queue.Stats{Dead: 1, Workers: 1})
	}, small)
}

// Neither the claims of all jobs nor their deletions fit into one batch of the worker. The first
// job exceeds its MaxValueSize.
func TestWorkerWithLowLimits(t *testing.T) {
	onOneNode(t, func(t *testing.T, c *skifftest.Cluster) {
		const jobs = 64
		add(t, c.DB(0), atOnce, strings.Repeat("x", 2000))
		add(t, c.DB(0), time.Now().Add(time.Second), slices.Repeat([]string{strings.Repeat("x", 500)}, jobs)...)

		limited, err := skiff.Dial(t.Context(), []string{c.Address(0)}, skiff.DialOptions{
			Transport:    c.Transport("worker"),
			MaxKeySize:   1000,
			MaxValueSize: 1000,
			MaxBatchSize: 2000,
		})
		require.NoError(t, err)
		defer limited.Close()

		started, finish := make(chan struct{}, jobs), make(chan struct{})
		o := queue.Options{Concurrency: jobs}
		stop := work(t, limited, o, func(ctx context.Context, _ *queue.Job[string]) error {
			started <- struct{}{}
			select {
			case <-finish:
			case <-ctx.Done():
			}
			return nil
		})
		defer stop()
		for range jobs {
			next(t, started)
		}

		c.SetLinks(skifftest.Link{Delay: time.Millisecond}) // the results pile up during the first write
		close(finish)
		stop()
		wantStats(t, c.DB(0), queue.Stats{Due: 1})
	})
}

func TestJobIsDoneDespiteALaterError(t *testing.T) {
	onOneNode(t, func(t *testing.T, c *skifftest.Cluster) {
		db := c.Client()
		add(t, db, atOnce, 1)
		commits := make(chan error, 100)
		work(t, db, queue.Options{}, func(ctx context.Context, j *job) error {
			commits <- db.Update(ctx, j.Done)
			return skiff.ErrUnknownOutcome
		})

		require.NoError(t, next(t, commits))
		time.Sleep(time.Minute)
		if len(commits) > 0 {
			t.Error("the job has run again after Done")
		}
		wantStats(t, db, queue.Stats{Workers: 1})
	})
}

// The worker's clock is right, and the cluster's is not.
func TestDueTimeFollowsTheClustersClock(t *testing.T) {
	for name, offset := range map[string]time.Duration{"ahead": time.Hour, "behind": -time.Hour} {
		t.Run(name, func(t *testing.T) {
			onOneNode(t, func(t *testing.T, c *skifftest.Cluster) {
				setClocks(c, offset)
				db := c.Client()
				ran := collect(t, db, queue.Options{})

				begun := time.Now()
				add(t, db, begun.Add(offset+10*time.Second), 10)
				add(t, db, atOnce, 0)
				for range 2 {
					j := next(t, ran)
					if got := time.Since(begun).Round(time.Second); got != time.Duration(j.Value)*time.Second {
						t.Errorf("a job ran after %v, want %d s", got, j.Value)
					}
				}
			})
		})
	}
}

// The worker has read the clock while it was an hour ahead.
func TestNoJobIsEarlyAfterTheClockIsSetBack(t *testing.T) {
	onOneNode(t, func(t *testing.T, c *skifftest.Cluster) {
		setClocks(c, time.Hour)
		db := c.Client()
		ran := collect(t, db, queue.Options{})
		add(t, db, time.Now(), 1)
		next(t, ran)

		setClocks(c, 0)
		due := time.Now().Add(30 * time.Second)
		add(t, db, due, 2)
		for next(t, ran).Value != 2 { // the restart can repeat the first job
		}
		if early := time.Until(due); early > 0 {
			t.Errorf("the job ran %v early", early)
		}
	})
}

func TestLeastPermissions(t *testing.T) {
	keys := clustertest.Prefixes(prefix)
	for _, tc := range []struct {
		name            string
		rights          skiff.Rights
		addErr, workErr error
	}{
		{name: "read and write", rights: skiff.Rights{Read: keys, Write: keys}},
		{name: "write", rights: skiff.Rights{Write: keys}, workErr: skiff.ErrDenied},
		{name: "read", rights: skiff.Rights{Read: keys}, addErr: skiff.ErrDenied, workErr: skiff.ErrDenied},
		{name: "create", rights: skiff.Rights{Create: keys}, addErr: skiff.ErrDenied, workErr: skiff.ErrDenied},
	} {
		t.Run(tc.name, func(t *testing.T) {
			onOneNode(t, func(t *testing.T, c *skifftest.Cluster) {
				require.NoError(t, c.DB(0).Cluster().Grant(t.Context(), "client", tc.rights))
				db := c.Client()
				q := queue.New[int](db, prefix)
				ctx, stop := context.WithCancel(clustertest.Context(t))
				defer stop()

				err := db.Update(ctx, func(tx *skiff.Tx) error { return q.Add(tx, 1, atOnce) })
				if !errors.Is(err, tc.addErr) {
					t.Fatalf("Add returned %v, want %v", err, tc.addErr)
				}

				err = q.Work(ctx, queue.Options{Logger: quiet}, func(ctx context.Context, j *job) error {
					if j.Attempt == 1 {
						return errTemp
					}
					defer stop()
					return db.Update(ctx, j.Done)
				})
				if !errors.Is(err, tc.workErr) {
					t.Fatalf("Work returned %v, want %v", err, tc.workErr)
				}
				if err == nil {
					wantStats(t, db, queue.Stats{})
				}
			}, skifftest.WithTLS())
		})
	}
}

// More jobs than a window has are added in front of each other. None is lost behind the horizon,
// and those that are not due delay no other.
func TestMoreJobsThanAWindow(t *testing.T) {
	onOneNode(t, func(t *testing.T, c *skifftest.Cluster) {
		const jobs = 2500
		db := c.DB(0)
		ran := make(chan int, 3*jobs)
		work(t, db, queue.Options{Concurrency: 256}, func(_ context.Context, j *job) error {
			ran <- j.Value
			return nil
		})
		time.Sleep(time.Second)

		begun := time.Now()
		add(t, db, begun.Add(20*time.Second), slices.Repeat([]int{20}, jobs)...)
		add(t, db, begun.Add(10*time.Second), slices.Repeat([]int{10}, jobs)...)
		add(t, db, atOnce, make([]int, jobs)...)
		for range 3 * jobs {
			due := time.Duration(next(t, ran)) * time.Second
			if late := time.Since(begun) - due; late < 0 || late > 5*time.Second {
				t.Fatalf("a job that was due after %v ran after %v", due, time.Since(begun))
			}
		}
		awaitDrained(t, db)
	})
}
