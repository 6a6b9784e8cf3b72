package lock_test

import (
	"iter"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/skifftest"
)

func mustTakeAs(t *testing.T, db *skiff.DB, value string) *lock.Lock {
	t.Helper()
	jobLock, err := lock.Take(t.Context(), db, "job", lock.Options{Value: []byte(value), TTL: time.Minute})
	require.NoError(t, err)
	t.Cleanup(func() { _ = jobLock.Close(t.Context()) }) // may lack a quorum
	return jobLock
}

func TestWaitersWithoutAWatchKeepTheirPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 1)
		ctx := testmode.Context(t)

		var watchers sync.WaitGroup
		t.Cleanup(watchers.Wait)
		for range protocol.MaxWatches - 2 {
			watchers.Go(func() {
				for _, err := range c.Client().Watch(t.Context(), nil) {
					if err != nil && t.Context().Err() == nil {
						t.Error(err)
					}
				}
			})
		}
		synctest.Wait()

		first := mustTakeAs(t, c.DB(0), "first")
		order := make(chan int, 6)
		var waiters sync.WaitGroup
		for i := range cap(order) {
			waiters.Go(func() {
				jobLock, err := lock.Take(ctx, c.Client(), "job", lock.Options{})
				order <- i
				if err == nil {
					err = jobLock.Close(ctx)
				}
				if err != nil {
					t.Errorf("waiter %d: %v", i, err)
				}
			})
			time.Sleep(time.Second)
		}

		if len(order) > 0 {
			t.Errorf("%d waiters have returned while the lock is held", len(order))
		}

		require.NoError(t, first.Close(ctx))
		waiters.Wait()
		for want := range cap(order) {
			if got := <-order; got != want {
				t.Errorf("waiter %d got the lock in place of waiter %d", got, want)
			}
		}
	})
}

// followStaleHolders returns a function that checks the next list of holders.
func followStaleHolders(t *testing.T, db *skiff.DB) (wantNext func(values ...string)) {
	t.Helper()
	next, stop := iter.Pull2(lock.Holders(testmode.Context(t), db.WithConsistency(skiff.StaleReads), "job"))
	t.Cleanup(stop)

	return func(want ...string) {
		t.Helper()
		holders, err, _ := next()
		var got []string
		for _, h := range holders {
			got = append(got, string(h.Value))
		}
		if err != nil || !slices.Equal(got, want) {
			t.Fatalf("got the holders %q, %v, want %q", got, err, want)
		}
	}
}

// An observer receives a handover's two commits together. Between them, it fails over to a node that
// has neither.
func TestStaleHoldersDoNotGoBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		leader := c.WaitLeader()
		serving, lagging := (leader+1)%3, (leader+2)%3
		db, err := skiff.Dial(t.Context(), []string{c.Address(serving), c.Address(lagging)},
			skiff.DialOptions{Transport: c.Transport("client"), Pin: true})
		require.NoError(t, err)
		t.Cleanup(func() { db.Close() })

		jobLock := mustTakeAs(t, c.DB(leader).WithCommit(skiff.CommitAll), "a")
		wantNext := followStaleHolders(t, db)
		wantNext("a")

		c.Partition([]int{leader, serving}, []int{lagging})
		require.NoError(t, jobLock.Close(t.Context()))
		jobLock = mustTakeAs(t, c.DB(leader), "b")
		time.Sleep(time.Second)
		wantNext("b")

		c.Cut(skifftest.Client, serving)
		require.NoError(t, jobLock.Close(t.Context()))
		time.AfterFunc(8*time.Second, c.Heal)
		wantNext()
	})
}
