package queue_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/queue"
	"github.com/skiffdb/skiff/skifftest"
)

// Both jobs outlast the TTL. At the shutdown one finishes in time, and the other is handed over.
func TestLongJobsAndShutdown(t *testing.T) {
	onOneNode(t, func(t *testing.T, c *skifftest.Cluster) {
		db := c.Client()
		add(t, db, atOnce, 69, 1000)
		o := queue.Options{Retry: retryUpTo(1)} // a handover is no failure
		stop := work(t, db, o, func(ctx context.Context, j *job) error {
			select {
			case <-time.After(time.Duration(j.Value) * time.Second):
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		})
		time.Sleep(time.Second)

		successor := collect(t, db, o)
		time.Sleep(59 * time.Second)
		wantStats(t, db, queue.Stats{Running: 2, Workers: 2})

		begun := time.Now()
		stop()
		j := next(t, successor)
		if took := time.Since(begun).Round(time.Second); j.Value != 1000 || j.Attempt != 2 || took != 10*time.Second {
			t.Errorf("after %v the successor got %+v, want attempt 2 of job 1000 after 10 s", took, j)
		}
		awaitDrained(t, db)
		if len(successor) > 0 {
			t.Error("the job that had finished in time ran again")
		}
	})
}

// The job ignores its context, like a paused process. It fills the only slot of its worker.
func TestPausedWorkerLosesItsClaim(t *testing.T) {
	onOneNode(t, func(t *testing.T, c *skifftest.Cluster) {
		db := c.Client()
		add(t, db, atOnce, 1)
		started, resume, commits := make(chan int, 10), make(chan struct{}), make(chan error, 10)
		work(t, db, queue.Options{Concurrency: 1}, func(ctx context.Context, j *job) error {
			started <- j.Attempt
			<-resume
			err := db.Update(context.WithoutCancel(ctx), j.Done)
			commits <- err
			return err
		})
		next(t, started)

		c.Cut(skifftest.Client, 0)
		time.Sleep(time.Minute)
		c.Heal()
		time.Sleep(time.Minute)
		wantStats(t, db, queue.Stats{Running: 1, Workers: 1})

		close(resume)
		if err := next(t, commits); !errors.Is(err, skiff.ErrConditionEnded) {
			t.Errorf("Done without a lease returned %v, want ErrConditionEnded", err)
		}
		if attempt, err := next(t, started), next(t, commits); attempt != 2 || err != nil {
			t.Errorf("attempt %d returned %v, want attempt 2 to succeed", attempt, err)
		}
	})
}

// The worker loses its lease, but no other worker takes the job.
func TestJobThatSucceedsDuringAnOutageIsDone(t *testing.T) {
	for name, takes := range map[string]time.Duration{
		"before the lease expires": time.Second,
		"after the lease expires":  30 * time.Second,
		"under the next lease":     2 * time.Minute,
	} {
		t.Run(name, func(t *testing.T) {
			onOneNode(t, func(t *testing.T, c *skifftest.Cluster) {
				add(t, c.DB(0), atOnce, 1)
				started := make(chan struct{}, 10)
				o := queue.Options{Concurrency: 1, Retry: retryUpTo(1)}
				work(t, c.Client(), o, func(context.Context, *job) error {
					started <- struct{}{}
					time.Sleep(takes)
					return nil
				})
				next(t, started)

				c.Cut(skifftest.Client, 0)
				time.Sleep(time.Minute)
				c.Heal()

				awaitDrained(t, c.DB(0))
				if s := statsOf(t, c.DB(0)); s.Dead > 0 {
					t.Errorf("got %+v, want no dead letter", s)
				}
			})
		})
	}
}

// Job 0 crashes its process each time, and the process restarts. The backoff has no jitter.
func TestCrashingJobDiesAlone(t *testing.T) {
	onOneNode(t, func(t *testing.T, c *skifftest.Cluster) {
		const attempts = 6
		add(t, c.Client(), atOnce, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9)

		var crashes atomic.Int64
		runProcess := func() {
			db, err := skiff.Dial(t.Context(), []string{c.Address(0)}, skiff.DialOptions{Transport: c.Transport("worker")})
			require.NoError(t, err)
			defer db.Close()
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute) // outlasts the TTL and the jitter
			defer cancel()

			o := queue.Options{Logger: quiet, Retry: retryUpTo(attempts)}
			err = queue.New[int](db, prefix).Work(ctx, o, func(_ context.Context, j *job) error {
				if j.Value == 0 {
					crashes.Add(1)
					db.Close()
				}
				time.Sleep(10 * time.Millisecond)
				return nil
			})
			if err != nil && !errors.Is(err, leveldb.ErrClosed) {
				t.Errorf("Work returned %v, want nil or ErrClosed", err)
			}
		}
		for range attempts + 1 {
			runProcess()
		}

		wantStats(t, c.Client(), queue.Stats{Dead: 1})
		if crashes.Load() != attempts {
			t.Errorf("the job has crashed %d processes, want %d", crashes.Load(), attempts)
		}
	})
}

// "skiff undo" or "skiff load" brings back the claim of a worker that is still alive.
func TestRestoredClaimRunsAgain(t *testing.T) {
	onOneNode(t, func(t *testing.T, c *skifftest.Cluster) {
		db := c.Client()
		add(t, db, atOnce, 1)
		claims := make(chan string, 10)
		work(t, db, queue.Options{}, func(context.Context, *job) error {
			it := db.NewKeyIterator(util.BytesPrefix([]byte("q/running/")), nil)
			defer it.Release()
			it.First()
			claims <- string(it.Key())
			return nil
		})
		claim := next(t, claims)
		awaitDrained(t, db)

		clustertest.MustPut(t, db, claim, "1")
		next(t, claims)
		awaitDrained(t, db)
	})
}

// "skiff undo --revive" brings back a dead worker's claim, and its key without the lease. The first
// such key is older than the live worker, and the second one arrives through its watch.
func TestRevivedWorkerIsDead(t *testing.T) {
	onOneNode(t, func(t *testing.T, c *skifftest.Cluster) {
		db := c.Client()
		revive := func(id string) {
			clustertest.MustPut(t, db, "q/worker/"+c.Node(0).Stats().ClusterID+"/"+id, "")
			clustertest.MustPut(t, db, "q/running/1999-01-01T00:00:00.000000Z/"+id+"/1/"+id, "1")
		}

		revive("A")
		ran := collect(t, db, queue.Options{})
		first := next(t, ran)
		revive("B")
		if second := next(t, ran); first.ID != "A" || second.ID != "B" {
			t.Errorf("got the jobs %s and %s, want A and B", first.ID, second.ID)
		}

		awaitDrained(t, db)
		wantStats(t, db, queue.Stats{Workers: 1})
	})
}

func TestWorkContinuesAfterThePrefixIsDeleted(t *testing.T) {
	onOneNode(t, func(t *testing.T, c *skifftest.Cluster) {
		db := c.Client()
		ran := collect(t, db, queue.Options{})
		add(t, db, atOnce, 1)
		next(t, ran)

		_, err := db.DeleteRange(t.Context(), util.BytesPrefix([]byte(prefix)))
		require.NoError(t, err)
		add(t, db, atOnce, 2)
		if j := next(t, ran); j.Value != 2 {
			t.Errorf("got job %d, want 2", j.Value)
		}
	})
}

// The worker is cut off for longer than the history reaches, but not for its TTL.
func TestWorkerOutlivesItsWatch(t *testing.T) {
	onOneNode(t, func(t *testing.T, c *skifftest.Cluster) {
		add(t, c.DB(0), atOnce, 1)
		log, started, finish := make(logLines, 100), make(chan *job, 10), make(chan struct{})
		defer close(finish)
		o := queue.Options{TTL: time.Hour, Logger: slog.New(slog.NewTextHandler(log, nil))}
		work(t, c.Client(), o, func(_ context.Context, j *job) error {
			started <- j
			<-finish
			return nil
		})
		first := next(t, started)

		c.Cut(skifftest.Client, 0)
		c.Cut(0, skifftest.Client)
		add(t, c.DB(0), atOnce, 2)
		for range 100 {
			clustertest.MustPut(t, c.DB(0), "k", "v")
		}
		time.Sleep(time.Minute)
		require.NoError(t, c.Node(0).Snapshot(t.Context()))
		c.Heal()

		if j := next(t, started); j.Value != 2 || len(log) == 0 {
			t.Errorf("got job %d and %d warnings, want job 2 after a failed watch", j.Value, len(log))
		}
		time.Sleep(time.Minute)
		if err := c.Client().Update(t.Context(), first.Done); err != nil {
			t.Errorf("the first job has lost its claim: %v", err)
		}
	}, skifftest.WithOptions(func(_ int, o *skiff.Options) { clustertest.ManualSnapshots(o) }))
}

// A claim is a put, which full disks refuse. The job that runs meanwhile is still deleted.
func TestFullDisks(t *testing.T) {
	reserve := skifftest.WithOptions(func(_ int, o *skiff.Options) { o.DiskReserve = 10 << 20 })
	onOneNode(t, func(t *testing.T, c *skifftest.Cluster) {
		db := c.Client()
		add(t, db, atOnce, 1, 2)
		started, finish := make(chan int, 10), make(chan struct{})
		work(t, db, queue.Options{Concurrency: 1}, func(_ context.Context, j *job) error {
			started <- j.Attempt
			<-finish
			return nil
		})
		next(t, started)

		c.SetDiskFree(0, 2<<20)
		clustertest.Until(t, "the disk is full", func() bool { return errors.Is(db.Put([]byte("k"), nil, nil), skiff.ErrNoSpace) })
		close(finish)
		time.Sleep(10 * time.Second)
		wantStats(t, db, queue.Stats{Due: 1, Workers: 1})

		c.HealDisk(0)
		if attempt := next(t, started); attempt != 1 {
			t.Errorf("the second job began with attempt %d, want 1", attempt)
		}
	}, reserve)
}

// A worker makes no request while it waits. A job takes three writes and no read, whatever is
// scheduled for later.
func TestNothingPolls(t *testing.T) {
	onOneNode(t, func(t *testing.T, c *skifftest.Cluster) {
		db := c.Client()
		add(t, db, time.Now().Add(24*time.Hour), slices.Repeat([]int{1}, 3000)...)
		ran := collect(t, db, queue.Options{})
		time.Sleep(time.Second)

		before := requests(c)
		time.Sleep(2 * time.Minute)
		if n := requests(c) - before; n > 0 {
			t.Errorf("an idle worker has made %d requests, want none", n)
		}

		add(t, db, atOnce, 0)
		next(t, ran)
		time.Sleep(time.Second)
		if n := requests(c) - before; n != 3 {
			t.Errorf("a job has taken %d requests, want 3: add, claim and delete", n)
		}
	})
}

// The leader's worker has the shortest round trips, and would win most races for a job.
func TestJobsSpreadOverAllNodes(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const jobs = 1500
		c := skifftest.New(t, 3)
		c.SetLinks(skifftest.Link{Delay: 500 * time.Microsecond})

		var done [3]atomic.Int64
		for i := range done {
			work(t, c.DB(i), queue.Options{}, func(ctx context.Context, j *job) error {
				time.Sleep(5 * time.Millisecond)
				done[i].Add(1)
				return c.DB(i).Update(ctx, j.Done)
			})
		}
		time.Sleep(time.Second)
		add(t, c.DB(0), atOnce, make([]int, jobs)...)
		awaitDrained(t, c.DB(0))

		for i := range done {
			if n := done[i].Load(); n < jobs/6 {
				t.Errorf("node %d has run %d of %d jobs, want at least a sixth", i, n, jobs)
			}
		}
	})
}
