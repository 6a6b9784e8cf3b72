package access_test

import (
	"context"
	"errors"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cache"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/queue"
	"github.com/skiffdb/skiff/skifftest"
)

// watchUntilError returns a channel for the error of a watch.
func watchUntilError(ctx context.Context, db *skiff.DB, options ...skiff.WatchOption) <-chan error {
	failure := make(chan error, 1)
	go func() {
		for _, err := range db.Watch(ctx, nil, options...) {
			if err != nil {
				failure <- err
			}
		}
	}()
	return failure
}

func TestWatchEndsOnceEveryNodeRefuses(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		old, newest := secure.NewSecret(), secure.NewSecret()
		c := startWithSecrets(t, old)
		clustertest.GrantAllKeys(t, c.Node(0).DB())
		db := c.dial(t, skiff.DialOptions{Token: c.newToken()})
		running := watchUntilError(clustertest.Context(t), db)
		c.setSecrets(t, old, newest)

		writeSecrets(t, c.tls[0], newest)
		writeSecrets(t, c.tls[1], newest)
		time.Sleep(time.Minute)
		if len(running) > 0 {
			t.Fatalf("while one node accepts the token: got %v, want no error", <-running)
		}

		c.setSecrets(t, newest)
		for name, failure := range map[string]<-chan error{
			"a running watch":       running,
			"a watch with snapshot": watchUntilError(clustertest.Context(t), db, skiff.WithState()),
		} {
			if err := <-failure; !errors.Is(err, skiff.ErrDenied) {
				t.Errorf("%s: got %v, want ErrDenied", name, err)
			}
		}
	})
}

func TestRefusedWatchEndsAlthoughANodeIsDown(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		old, newest := secure.NewSecret(), secure.NewSecret()
		c := startWithSecrets(t, old)
		clustertest.GrantAllKeys(t, c.Node(0).DB())
		failure := watchUntilError(t.Context(), c.dial(t, skiff.DialOptions{Token: c.newToken()}))
		c.setSecrets(t, old, newest)

		c.Stop(2)
		c.setSecrets(t, newest)
		if len(failure) > 0 {
			t.Fatalf("while the stopped node may be restarting: got %v, want no error", <-failure)
		}

		time.Sleep(time.Minute)
		if len(failure) == 0 {
			t.Fatal("the watch still runs, want ErrDenied")
		}
		if err := <-failure; !errors.Is(err, skiff.ErrDenied) {
			t.Errorf("got %v, want ErrDenied", err)
		}
	})
}

func TestCachesAndMirrorsWaitForANewToken(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		old, newest := secure.NewSecret(), secure.NewSecret()
		c, target := startWithSecrets(t, old), skifftest.New(t, 1).DB(0)
		clustertest.GrantAllKeys(t, c.Node(0).DB())
		file := writeToken(t, filepath.Join(t.TempDir(), "token"), c.newToken())
		db := c.dial(t, skiff.DialOptions{TokenFile: file})

		cached, err := cache.Open(t.Context(), db, nil)
		require.NoError(t, err)
		defer cached.Close()
		ctx, cancel := context.WithCancel(t.Context())
		stopped := make(chan error, 1)
		go func() { stopped <- mirror.Run(ctx, db, mirror.Cluster(target), mirror.Options{}) }()

		c.setSecrets(t, old, newest)
		c.setSecrets(t, newest)
		time.Sleep(3 * time.Minute)
		if err := cached.Status().Err; !errors.Is(err, skiff.ErrDenied) {
			t.Errorf("the refused cache: got %v, want ErrDenied", err)
		}

		clustertest.MustPut(t, c.Node(0).DB(), "k", "v")
		writeToken(t, file, c.newToken())
		time.Sleep(30 * time.Second)
		clustertest.WantValue(t, target, "k", "v")
		if err := cached.Status().Err; err != nil {
			t.Errorf("the cache with a new token: got %v, want no error", err)
		}

		cancel()
		if err := <-stopped; !errors.Is(err, context.Canceled) {
			t.Errorf("the mirror: got %v, want it to run until it is canceled", err)
		}
	})
}

// Both loops are in a watch when the nodes begin to refuse their token.
func TestWorkAndEveryWaitForANewToken(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		old, newest := secure.NewSecret(), secure.NewSecret()
		c := startWithSecrets(t, old)
		admin := c.Node(0).DB()
		clustertest.GrantAllKeys(t, admin)
		file := writeToken(t, filepath.Join(t.TempDir(), "token"), c.newToken())
		db := c.dial(t, skiff.DialOptions{TokenFile: file})
		jobLock, err := lock.Take(t.Context(), admin, "job", lock.Options{})
		require.NoError(t, err)

		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		var loops sync.WaitGroup
		run := func(name string, loop func(ctx context.Context, ran func()) error) {
			loops.Go(func() {
				ctx, ran := context.WithCancel(ctx)
				defer ran()
				if err := loop(ctx, ran); err != nil || ctx.Err() != context.Canceled {
					t.Errorf("%s has returned %v before its job ran", name, err)
				}
			})
		}
		run("Every", func(ctx context.Context, ran func()) error {
			return lock.Every(ctx, db, "job", time.Hour, func(context.Context, *skiff.DB) error {
				ran()
				return nil
			})
		})
		run("Work", func(ctx context.Context, ran func()) error {
			o := queue.Options{Logger: clustertest.Logger()}
			return queue.New[int](db, "q/").Work(ctx, o, func(context.Context, *queue.Job[int]) error {
				ran()
				return nil
			})
		})

		c.setSecrets(t, old, newest)
		c.setSecrets(t, newest)
		time.Sleep(time.Minute)
		writeToken(t, file, c.newToken())

		require.NoError(t, jobLock.Close(ctx))
		require.NoError(t, admin.Update(ctx, func(tx *skiff.Tx) error {
			return queue.New[int](admin, "q/").Add(tx, 1, time.Time{})
		}))
		loops.Wait()
	})
}
