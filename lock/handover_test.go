package lock_test

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/backup"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/skifftest"
)

// A waiter learns from its watch alone that it holds the lock. So it must tell a holder's release
// from a waiter that gives up, and must notice if its own entry is removed.
func TestHandoverWhileWaitersLeave(t *testing.T) {
	testmode.OnlyFull(t)
	for _, places := range []int{1, 3} {
		clustertest.Bubble(t, func(t *testing.T) {
			c := skifftest.New(t, 3)
			c.WaitReady()
			c.SetLinks(skifftest.Link{Delay: time.Millisecond, Jitter: time.Millisecond})
			handles := []*skiff.DB{c.DB(0), c.DB(1), c.DB(2), c.Client()}

			var mu sync.Mutex
			var holders, taken int
			var lastToken uint64
			enter := func(l *lock.Lock) {
				mu.Lock()
				defer mu.Unlock()
				if holders++; holders > places || places == 1 && l.Token() <= lastToken {
					t.Errorf("%d holders of %d permits; token %d after %d", holders, places, l.Token(), lastToken)
				}
				taken++
				lastToken = l.Token()
			}

			var callers sync.WaitGroup
			for i := range 12 {
				db, value := handles[i%len(handles)], []byte{byte(i % 6)}
				callers.Go(func() {
					for range 15 {
						if rand.N(4) == 0 {
							require.NoError(t, lock.RemoveWaiters(t.Context(), db, "job", value))
						}

						ctx, cancel := context.WithTimeout(t.Context(),
							rand.N(400*time.Millisecond/time.Duration(places)))
						l, err := lock.Take(ctx, db, "job", lock.Options{Places: places, Value: value})
						expired := ctx.Err() != nil
						cancel()
						if err != nil && expired || errors.Is(err, context.DeadlineExceeded) {
							continue
						}
						require.NoError(t, err)

						enter(l)
						time.Sleep(rand.N(30 * time.Millisecond))
						_, err = db.WriteIf(t.Context(), nil, l.Condition())
						require.NoError(t, err)

						mu.Lock()
						holders--
						mu.Unlock()
						leave(t, l)
					}
				})
			}

			callers.Wait()
			if taken == 0 {
				t.Error("no caller got the lock")
			}
		})
	}
}

// The next waiter holds the lock as soon as the release is committed, and reads nothing.
func TestHandoverTakesOneRoundTrip(t *testing.T) {
	for _, places := range []int{1, 3} {
		clustertest.Bubble(t, func(t *testing.T) {
			const waiters, trip = 5, 8 * time.Millisecond
			c := skifftest.New(t, 1)
			c.SetLinks(skifftest.Link{Delay: trip / 2})

			acquired := make(chan *lock.Lock, places+waiters)
			var running sync.WaitGroup
			defer running.Wait()
			for range places + waiters {
				running.Go(func() {
					l, err := lock.Take(t.Context(), c.Client(), "job", lock.Options{Places: places})
					require.NoError(t, err)
					acquired <- l
				})
				time.Sleep(20 * trip)
			}

			reads := c.Node(0).Stats().Reads.Total().OK
			for i := range places + waiters {
				oldest, begun := <-acquired, time.Now()
				running.Go(func() { leave(t, oldest) })
				time.Sleep(trip + trip/5)
				if want := min(places, places+waiters-i-1); len(acquired) != want {
					t.Errorf("%d permits: %d holders %v after release %d, want %d",
						places, len(acquired), time.Since(begun), i, want)
				}
				time.Sleep(20 * trip)
			}

			if more := c.Node(0).Stats().Reads.Total().OK - reads; places == 1 && more > 0 {
				t.Errorf("the handovers took %d reads, want none", more)
			}
		})
	}
}

// A restored cluster has the queue of the backup, but no cached head. Its entries keep a new caller
// out until they expire.
func TestLockInRestoredCluster(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		db := skifftest.New(t, 1).DB(0)
		jobLock, err := lock.Take(t.Context(), db, "job", lock.Options{TTL: 10 * time.Second})
		require.NoError(t, err)

		var archive bytes.Buffer
		_, err = db.Cluster().Backup(t.Context(), &archive)
		require.NoError(t, errors.Join(err, jobLock.Close(t.Context())))

		c := clustertest.Prepare(t, 1, nil)
		_, err = backup.Restore(t.Context(), &archive, c.Addrs[0], c.DirOf(0))
		require.NoError(t, err)
		c.StartAll()

		begun := time.Now()
		next, err := lock.Take(t.Context(), c.Node(0).DB(), "job", lock.Options{})
		require.NoError(t, err)
		defer leave(t, next)
		if waited := time.Since(begun); waited < 9*time.Second || next.Token() <= jobLock.Token() {
			t.Errorf("got the token %d after %v; the backup's holder has %d for 10s, want a higher token after at least 9s",
				next.Token(), waited, jobLock.Token())
		}
	})
}
