package lock_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/cryptotest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/skifftest"
)

// Waiters acquire the lock one at a time, in FIFO order.
func TestOrder(t *testing.T) {
	testmode.OnlyFull(t)
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3, rareHeartbeats)
		c.WaitReady()

		var mu sync.Mutex
		var order []int
		var all sync.WaitGroup
		var last uint64
		for i := range 20 {
			all.Go(func() {
				l, err := lock.Take(t.Context(), c.DB(i%3), "order", lock.Options{})
				if err != nil {
					t.Error(err)
					return
				}

				mu.Lock()
				order = append(order, i)
				if l.Token() <= last {
					t.Errorf("token %d comes after %d", l.Token(), last)
				}
				last = l.Token()
				mu.Unlock()

				time.Sleep(time.Minute)
				if l.Context().Err() != nil {
					t.Errorf("%d has lost the lock", i)
				}
				if err := l.Close(t.Context()); err != nil {
					t.Error(err)
				}
			})
			time.Sleep(time.Second)
		}

		all.Wait()
		if !slices.IsSorted(order) || len(order) != 20 {
			t.Errorf("the order is %v, want 20 callers in ascending order", order)
		}
	})
}

// Concurrent callers in one process receive increasing tokens, although their writes share log
// entries. That also holds for handles with stale reads.
func TestTokensOfManyCallers(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		c.WaitReady()

		var all sync.WaitGroup
		var last uint64 // guarded by the lock
		for range 64 {
			all.Go(func() {
				l, err := lock.Take(t.Context(), c.Client().WithConsistency(skiff.StaleReads), "busy", lock.Options{})
				if err != nil {
					t.Error(err)
					return
				}

				if l.Token() <= last {
					t.Errorf("token %d comes after %d", l.Token(), last)
				}
				last = l.Token()
				leave(t, l)
			})
		}

		all.Wait()
	})
}

// A semaphore has at most as many holders as permits, and Holders lists them.
func TestPlaces(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 1, rareHeartbeats)
		c.WaitReady()
		db := c.Client()

		seen := make(chan string, 100)
		ctx, stop := context.WithCancel(t.Context())
		var watching sync.WaitGroup
		watching.Go(func() {
			for holders, err := range lock.Holders(ctx, db, "places") {
				if err != nil {
					return
				}
				names := ""
				for _, h := range holders {
					names += string(h.Value)
				}
				clear(holders) // the caller owns them
				seen <- names
			}
		})

		take := func(name string) *lock.Lock {
			l, err := lock.Take(t.Context(), db, "places", lock.Options{Places: 2, Value: []byte(name)})
			require.NoError(t, err)
			return l
		}

		var want []string
		expect := func(next string) {
			want = append(want, next)
			if got := <-seen; got != next {
				t.Errorf("after %q the holders are %q, want %q", want[:len(want)-1], got, next)
			}
		}

		expect("")
		a := take("a")
		expect("a")
		b := take("b")
		expect("ab")

		took := make(chan *lock.Lock)
		go func() { took <- take("c") }()
		time.Sleep(time.Hour)
		select {
		case <-took:
			t.Fatal("three have two places")
		default:
		}

		leave(t, b)
		third := <-took
		expect("ac")
		leave(t, a)
		expect("c")
		leave(t, third)
		expect("")

		stop()
		watching.Wait()
	})
}

func leave(t *testing.T, l *lock.Lock) {
	t.Helper()
	if err := l.Close(t.Context()); err != nil {
		t.Error(err)
	}
}

// If callers set different numbers of permits, each holder's limit is respected.
func TestDifferentPlaces(t *testing.T) {
	testmode.OnlyFull(t)
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 1, rareHeartbeats)
		c.WaitReady()

		took := make(chan *lock.Lock, 4)
		for _, places := range []int{3, 3, 1, 3} {
			go func() {
				l, err := lock.Take(t.Context(), c.Client(), "places", lock.Options{Places: places})
				if err != nil {
					t.Error(err)
				}
				took <- l
			}()
			time.Sleep(time.Second)
		}

		for _, want := range []int{2, 1, 1, 1} { // before each release
			time.Sleep(time.Hour)
			if len(took) != want {
				t.Fatalf("%d have got the lock, want %d", len(took), want)
			}
			if want > 0 {
				leave(t, <-took)
			}
		}
	})
}

// A partitioned holder loses its lock. Its context is cancelled first, and its conditional writes
// are rejected.
func TestHolderIsCutOff(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		c.WaitReady()
		away, db := c.Client(), c.DB(0)

		first, err := lock.Take(t.Context(), away, "job", lock.Options{TTL: 10 * time.Second})
		require.NoError(t, err)
		if _, err := db.WriteIf(t.Context(), nil, first.Condition()); err != nil {
			t.Fatalf("with the lock: %v", err)
		}

		for i := range 3 {
			c.Cut(skifftest.Client, i)
			c.Cut(i, skifftest.Client)
		}
		second, err := lock.Take(t.Context(), db, "job", lock.Options{})
		require.NoError(t, err)

		if first.Context().Err() == nil {
			t.Error("two have the lock")
		}
		if _, err := db.WriteIf(t.Context(), nil, first.Condition()); !errors.Is(err, skiff.ErrConflict) {
			t.Errorf("with a lost lock: got %v, want ErrConflict", err)
		}
		if second.Token() <= first.Token() {
			t.Errorf("token %d comes after %d", second.Token(), first.Token())
		}
		leave(t, second)
	})
}

// Close releases the lock even with a cancelled context, as during a program's shutdown.
func TestCloseAtTheEnd(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 1)
		c.WaitReady()

		ctx, interrupt := context.WithCancel(t.Context())
		jobLock, err := lock.Take(ctx, c.Client(), "job", lock.Options{})
		require.NoError(t, err)

		interrupt()
		if err := jobLock.Close(ctx); err != nil {
			t.Error(err)
		}

		begun := time.Now()
		next, err := lock.Take(t.Context(), c.DB(0), "job", lock.Options{})
		require.NoError(t, err)
		if waited := time.Since(begun); waited > time.Second {
			t.Errorf("the next one has waited for %v, want at most 1s", waited)
		}
		leave(t, next)
	})
}

// A waiter keeps its position in the queue while its node is partitioned, even if the other nodes
// truncate their logs past it.
func TestWaitAtNodeThatIsAway(t *testing.T) {
	testmode.OnlyFull(t)
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3, skifftest.WithOptions(func(_ int, o *skiff.Options) {
			o.TrailingLogs, o.SnapshotThreshold, o.SnapshotInterval = 10, 50, time.Second
		}))
		c.WaitReady()
		leader := c.WaitLeader()
		away, other := (leader+1)%3, (leader+2)%3

		first, err := lock.Take(t.Context(), c.DB(leader), "job", lock.Options{})
		require.NoError(t, err)

		got := make(chan error)
		go func() {
			next, err := lock.Take(t.Context(), c.DB(away), "job", lock.Options{TTL: time.Minute})
			if err == nil {
				err = next.Close(t.Context())
			}
			got <- err
		}()

		time.Sleep(5 * time.Second)
		c.Partition([]int{leader, other}, []int{away})
		for range 1000 {
			clustertest.MustPut(t, c.DB(leader), "k", "")
			time.Sleep(10 * time.Millisecond)
		}
		c.Heal()
		time.Sleep(10 * time.Second)

		select {
		case err := <-got:
			t.Fatalf("it has given up: %v", err)
		default:
		}

		leave(t, first)
		if err := <-got; err != nil {
			t.Error(err)
		}
	})
}

// A waiter that times out leaves the queue at once. Locks are independent even if one name is a
// prefix of the other.
func TestQueuesAreSeparate(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, _ *clustertest.Cluster, db *skiff.DB) {
		take := func(ctx context.Context, name string) (*lock.Lock, error) {
			return lock.Take(ctx, db, name, lock.Options{TTL: time.Hour})
		}
		first, err := take(t.Context(), "a")
		require.NoError(t, err)

		hasty, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		if _, err := take(hasty, "a"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a lock that is taken: got %v, want DeadlineExceeded", err)
		}

		other, err := take(t.Context(), "a\x00b")
		require.NoError(t, err)

		leave(t, first)
		again, err := take(t.Context(), "a")
		require.NoError(t, err)
		leave(t, again)
		leave(t, other)
	})
}

// Clones of a process that were resumed from one memory snapshot can draw the same random numbers.
// One clone keeps its lock if another clone requests the same lock later, or a different lock at
// the same time.
func TestCopiesOfAProcess(t *testing.T) {
	for name, second := range map[string]struct {
		lock  string
		after time.Duration
		want  error
	}{
		"the same lock, later":           {"a", time.Nanosecond, context.DeadlineExceeded},
		"another lock, at the same time": {"b", 0, nil},
	} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := skifftest.New(t, 1)
				c.WaitReady()
				takeInCopy := func(name string) (*lock.Lock, error) {
					cryptotest.SetGlobalRandom(t, 1)
					ctx, cancel := context.WithTimeout(t.Context(), time.Second)
					defer cancel()
					return lock.Take(ctx, c.DB(0), name, lock.Options{})
				}

				first, err := takeInCopy("a")
				require.NoError(t, err)

				time.Sleep(second.after)
				l, err := takeInCopy(second.lock)
				if !errors.Is(err, second.want) {
					t.Errorf("the second copy gets %v, want %v", err, second.want)
				}
				if err == nil {
					require.NoError(t, l.Close(t.Context()))
				}

				time.Sleep(time.Minute)
				if first.Context().Err() != nil {
					t.Error("the first copy has lost its lock")
				}
				require.NoError(t, first.Close(t.Context()))
			})
		})
	}
}

// rareHeartbeats is for tests that wait long without faults: heartbeats take most of their CPU time.
var rareHeartbeats = skifftest.WithOptions(func(_ int, o *skiff.Options) { o.HeartbeatTimeout = 2 * time.Second })

// In hand-over-hand locking, the second lock is taken under the first, and outlives it.
func TestConditionOfALockTakenUnderAnother(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 1, rareHeartbeats)
		c.WaitReady()
		db, ctx := c.DB(0), t.Context()

		first, err := lock.Take(ctx, db, "first", lock.Options{})
		require.NoError(t, err)
		second, err := lock.Take(ctx, db.While(first.Condition()), "second", lock.Options{})
		require.NoError(t, err)
		require.NoError(t, first.Close(ctx))

		require.NoError(t, db.While(second.Condition()).Put([]byte("k"), nil, nil))
		require.NoError(t, second.Close(ctx))
	})
}
