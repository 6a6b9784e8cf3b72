package lock_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/skifftest"
)

// Try acquires a free lock, and returns ErrTaken only if the lock is held. Without a quorum it
// cannot know that, and returns another error.
func TestTry(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		c.WaitReady()

		first, err := lock.Try(t.Context(), c.Client(), "job", lock.Options{})
		require.NoError(t, err)

		began := time.Now()
		if _, err := lock.Try(t.Context(), c.DB(0), "job", lock.Options{}); !errors.Is(err, lock.ErrTaken) {
			t.Errorf("a lock that is taken: got %v, want ErrTaken", err)
		}
		if waited := time.Since(began); waited > time.Second {
			t.Errorf("it has waited for %v, want at most 1s", waited)
		}
		if second, err := lock.Try(t.Context(), c.DB(0), "job",
			lock.Options{Places: 2}); !errors.Is(err, lock.ErrTaken) {
			t.Errorf("it shares a lock of one place: %v, %v, want ErrTaken", second, err)
		}

		leave(t, first)
		c.Kill(0)
		c.Kill(1)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := lock.Try(ctx, c.DB(2), "job", lock.Options{}); err == nil || errors.Is(err, lock.ErrTaken) {
			t.Errorf("without quorum: got %v, want an error other than ErrTaken", err)
		}

		c.Restart(0)
		c.WaitLeader()
		again, err := lock.Try(t.Context(), c.DB(2), "job", lock.Options{})
		require.NoError(t, err)
		leave(t, again)
	})
}

// A failed Try writes nothing. Its queue entry would make the next Try fail, so frequent calls
// could all fail on a free lock.
func TestFailedTryStaysOutOfTheQueue(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 1)
		c.WaitReady()
		db := c.DB(0)

		jobLock, err := lock.Take(t.Context(), db, "job", lock.Options{})
		require.NoError(t, err)
		before, err := db.PutIfAbsent(t.Context(), []byte("before"), nil)
		require.NoError(t, err)

		for range 100 {
			if _, err := lock.Try(t.Context(), db, "job", lock.Options{}); !errors.Is(err, lock.ErrTaken) {
				t.Errorf("a lock that is taken: got %v, want ErrTaken", err)
			}
		}

		after, err := db.PutIfAbsent(t.Context(), []byte("after"), nil)
		require.NoError(t, err)
		if written := after - before; written >= 100 {
			t.Errorf("100 tries have made %d log entries, want fewer than 100", written)
		}
		leave(t, jobLock)
	})
}

// A client can take thousands of free locks at once, which exceeds its limit of open iterators.
func TestManyLocksOfOneClient(t *testing.T) {
	testmode.OnlyFull(t)
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 1)
		c.WaitReady()

		take := map[string]func(context.Context, *skiff.DB, string, lock.Options) (*lock.Lock, error){
			"take": lock.Take,
			"try":  lock.Try,
		}
		for name, take := range take {
			var all sync.WaitGroup
			for i := range 3000 {
				all.Go(func() {
					l, err := take(t.Context(), c.Client(), fmt.Sprint(name, i), lock.Options{})
					if err != nil {
						t.Error(err)
						return
					}
					leave(t, l)
				})
			}
			all.Wait()
		}
	})
}

// On a slow disk, the lease expires before Try has the lock. Try must not mistake its own queue
// entry for another holder.
func TestTryIsNotBlockedByItself(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 1)
		clustertest.MustPut(t, c.Client(), "k", "v")
		c.SlowDisk(0, 1500*time.Millisecond)
		defer c.HealDisk(0)

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := lock.Try(ctx, c.Client(), "job",
			lock.Options{TTL: time.Second}); err == nil || errors.Is(err, lock.ErrTaken) {
			t.Errorf("got %v, want a timeout", err)
		}
	})
}
