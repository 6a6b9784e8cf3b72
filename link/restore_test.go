package link_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/skifftest"
)

// A link detects a rollback to a copy from before its previous run.
func TestRestoredAfterOneRun(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()

		restored, other := skifftest.New(t, 1), skifftest.New(t, 1)
		dbs := []*skiff.DB{restored.Client(), other.Client()}
		o := link.Options{Accept: true}
		put(t, dbs[0], "old", "1")
		require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], o))

		restored.Stop(0)
		restored.CopyDisk(0)
		restored.Restart(0)

		put(t, dbs[0], "lost", "1")
		put(t, dbs[1], "there", "1")
		require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], o))

		restored.Kill(0)
		restored.PutBackDisk(0)
		restored.Restart(0)
		put(t, dbs[0], "after", "1")

		for range 3 {
			require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], o))
		}
		wantContent(t, dbs, map[string]string{"old": "1", "lost": "1", "there": "1", "after": "1"})
	})
}

// A link that runs in another process detects a rollback.
func TestRestoredWhileRunning(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()

		restored, other := skifftest.New(t, 1), skifftest.New(t, 1)
		dbs := []*skiff.DB{restored.Client(), other.Client()}
		put(t, dbs[0], "old", "1")

		run, stop := context.WithCancel(ctx)
		ended := make(chan error, 1)
		go func() {
			for run.Err() == nil {
				err := link.Run(run, dbs[1], dbs[0], link.Options{Accept: true})
				t.Log("the link ended:", brief(err))
				time.Sleep(5 * time.Second)
			}
			ended <- nil
		}()
		time.Sleep(10 * time.Second)

		restored.Stop(0)
		restored.CopyDisk(0)
		restored.Restart(0)
		time.Sleep(10 * time.Second)

		for i := range 5 {
			put(t, dbs[0], fmt.Sprint("lost", i), "1")
			put(t, dbs[1], fmt.Sprint("there", i), "1")
		}
		time.Sleep(10 * time.Second)

		restored.Kill(0)
		restored.PutBackDisk(0)
		restored.Restart(0)
		time.Sleep(5 * time.Minute)
		stop()
		<-ended

		want := map[string]string{"old": "1"}
		for i := range 5 {
			want[fmt.Sprint("lost", i)], want[fmt.Sprint("there", i)] = "1", "1"
		}
		wantContent(t, dbs, want)
	})
}

// Even an idle link stores its cursor and knowledge every minute, so these writes are waiting when a
// cluster returns from an outage. If it was rolled back, they must not claim keys that it lacks.
func TestRestoredAfterLongOutage(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		restored, other := skifftest.New(t, 1), skifftest.New(t, 1)
		restored.SetLinks(skifftest.Link{Delay: 100 * time.Millisecond})
		dbs := []*skiff.DB{restored.Client(), other.Client()}

		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- link.Run(ctx, dbs[1], dbs[0], link.Options{}) }()
		time.Sleep(10 * time.Second)

		restored.CopyDisk(0)
		put(t, dbs[0], "lost", "1")
		put(t, dbs[1], "there", "1")
		time.Sleep(30 * time.Second)

		restored.Kill(0)
		time.Sleep(2 * time.Minute)
		restored.PutBackDisk(0)
		restored.Restart(0)
		time.Sleep(time.Minute)

		stop()
		<-ended
		wantContent(t, dbs, map[string]string{"lost": "1", "there": "1"})
	})
}

// In a ring, a rolled-back cluster first syncs with a partner that cannot detect the rollback.
func TestRestoredInRing(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()

		restored := skifftest.New(t, 1)
		dbs := []*skiff.DB{restored.Client(), skifftest.New(t, 1).Client(), skifftest.New(t, 1).Client()}
		put(t, dbs[0], "k", "1")
		syncAll(t, ctx, dbs, link.Options{})

		restored.Stop(0)
		restored.CopyDisk(0)
		restored.Restart(0)

		for i := range 40 {
			put(t, dbs[0], "k", fmt.Sprint("lost", i))
		}
		for range 4 { // so that the next run notices it
			require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], link.Options{}))
		}

		restored.Kill(0)
		restored.PutBackDisk(0)
		restored.Restart(0)
		time.Sleep(time.Minute)

		require.NoError(t, link.Renew(ctx, dbs[0]))
		put(t, dbs[0], "k", "after")
		require.NoError(t, link.Sync(ctx, dbs[0], dbs[2], link.Options{Accept: true}))
		for range 2 {
			syncAll(t, ctx, dbs, link.Options{})
		}

		if got := value(t, dbs[0], "k"); string(got) != "after" {
			t.Errorf("got %q, and the last write was made minutes later", got)
		}
	})
}

// An addition after Renew does not replace one that the rollback has lost.
func TestRestoredCounter(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()

		o := link.Options{Accept: true, Resolve: link.Counters}
		restored, other := skifftest.New(t, 1), skifftest.New(t, 1)
		dbs := []*skiff.DB{restored.Client(), other.Client()}
		add := func(n int64) {
			_, err := link.Add(ctx, dbs[0], []byte("k"), n)
			require.NoError(t, err)
		}

		add(5)
		syncAll(t, ctx, dbs, o)

		restored.Stop(0)
		restored.CopyDisk(0)
		restored.Restart(0)

		add(10)
		syncAll(t, ctx, dbs, o)

		restored.Kill(0)
		restored.PutBackDisk(0)
		restored.Restart(0)
		time.Sleep(time.Minute)

		require.NoError(t, link.Renew(ctx, dbs[0]))
		add(1)
		syncAll(t, ctx, dbs, o)

		if sum, err := link.Sum(value(t, dbs[0], "k")); err != nil || sum != 16 {
			t.Errorf("the sum is %d, %v, want 16", sum, err)
		}
	})
}

// A cluster with full disks refuses the writes of the rollback check. That is no rollback.
func TestFullDisksAreNoRollback(t *testing.T) {
	for full := range 2 {
		synctest.Test(t, func(t *testing.T) {
			ctx, o := t.Context(), link.Options{Accept: true}
			both := []*skifftest.Cluster{skifftest.New(t, 1), skifftest.New(t, 1)}
			a, b := both[0].Client(), both[1].Client()

			siteIDs := func() (ids string) {
				for _, db := range []*skiff.DB{a, b} {
					id, err := db.Extension("link").Get([]byte("site"), nil)
					require.NoError(t, err)
					ids += string(id) + " "
				}
				return ids
			}

			require.NoError(t, link.Sync(ctx, a, b, o))
			before := siteIDs()

			both[full].SetDiskFree(0, 900<<10)
			for range 3 {
				time.Sleep(2 * time.Second)
				_ = link.Sync(ctx, a, b, o)
			}

			both[full].HealDisk(0)
			time.Sleep(2 * time.Second)
			require.NoError(t, link.Sync(ctx, a, b, o))
			if after := siteIDs(); after != before {
				t.Errorf("the site ids %s have become %s", before, after)
			}
		})
	}
}
