package lock

import (
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

// enqueue appends entries such as "a2", with the value "a" and 2 permits, and returns their keys.
func enqueue(t *testing.T, db *skiff.DB, name, entries string) (keys [][]byte) {
	t.Helper()
	for e := range strings.FieldsSeq(entries) {
		key, err := queueOf(db).Append(t.Context(), prefixOf(name), entry{int(e[1] - '0'), []byte(e[:1])}.encode())
		require.NoError(t, err)
		keys = append(keys, key)
	}
	return keys
}

func wantQueue(t *testing.T, db *skiff.DB, name, want string) {
	t.Helper()
	entries, err := readQueue(t.Context(), queueOf(db), prefixOf(name))
	var got []string
	for _, e := range entries {
		got = append(got, string(e.value)+strconv.Itoa(e.permits))
	}
	if err != nil || strings.Join(got, " ") != want {
		t.Errorf("queue %q is %q, %v; want %q", name, got, err, want)
	}
}

func TestRemoveWaiters(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 1)
		c.WaitReady()

		for _, test := range []struct{ name, before, after string }{
			{"empty", "", ""},
			{"holder", "a1 b1", "a1 b1"},
			{"waiters", "b1 a1 c1 a1 a1", "b1 c1"},
			{"holder and waiter", "a1 a1 b1", "a1 b1"},
			{"semaphore", "b2 a2 a2 c2", "b2 a2 c2"},
			{"lowest limit counts", "b1 a3", "b1"},
		} {
			enqueue(t, c.DB(0), test.name, test.before)
			require.NoError(t, RemoveWaiters(t.Context(), c.DB(0), test.name, []byte("a")))
			wantQueue(t, c.DB(0), test.name, test.after)
		}
	})
}

// The holder releases the lock at each step of RemoveWaiters. Its successor is removed before the
// release, or not at all.
func TestRemoveWaitersWhileHolderLeaves(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		const delay = 10 * time.Millisecond
		c := skifftest.New(t, 1)
		c.WaitReady()
		c.SetLinks(skifftest.Link{Delay: delay})
		db := c.DB(0)

		for step := range time.Duration(12) {
			name := "job" + step.String()
			keys := enqueue(t, db, name, "b1 a1")

			done := make(chan error)
			go func() { done <- RemoveWaiters(t.Context(), c.Client(), name, []byte("a")) }()
			time.Sleep(step*delay + delay/2)
			require.NoError(t, queueOf(db).Delete(keys[0], nil))
			holds, err := queueOf(db).Has(keys[1], nil)
			require.NoError(t, err)

			require.NoError(t, <-done)
			if holds {
				wantQueue(t, db, name, "a1")
			}
		}
	})
}

// The queue of a lock with a longer name has the same key prefix. Its entries are neither holders
// nor waiters of this lock.
func TestQueueWithLongerName(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 1)
		c.WaitReady()
		db := c.DB(0)
		enqueue(t, db, "job\x00", "b1") // sorts before the entries of "job"

		jobLock, err := Try(t.Context(), db, "job", Options{Value: []byte("a")})
		require.NoError(t, err)
		defer func() { require.NoError(t, jobLock.Close(t.Context())) }()

		require.NoError(t, RemoveWaiters(t.Context(), db, "job", []byte("a")))
		wantQueue(t, db, "job", "a1")
	})
}

// One log entry deletes the entries of the holder and of the next waiter, which must queue again.
func TestWaiterIsRemovedWithTheHolder(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 1)
		c.WaitReady()
		db := c.DB(0)
		enqueue(t, db, "job", "a1")

		var deletion sync.WaitGroup
		defer deletion.Wait() // the waiter can see the deletion before DeleteRange returns
		deletion.Go(func() {
			time.Sleep(time.Second)
			if _, err := queueOf(db).DeleteRange(t.Context(), util.BytesPrefix(prefixOf("job"))); err != nil {
				t.Error(err)
			}
		})

		jobLock, err := Take(t.Context(), db, "job", Options{Value: []byte("b")})
		require.NoError(t, err)
		wantQueue(t, db, "job", "b1")
		require.NoError(t, jobLock.Close(t.Context()))
	})
}

// A handover key leaves a tombstone, which callers with a role must pass. So a release deletes one
// only if a caller waits.
func TestNoHandoverWithoutAWaiter(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		db := skifftest.New(t, 1, skifftest.WithTLS()).DB(0)
		require.NoError(t, db.Cluster().Grant(t.Context(), "admin", skiff.Rights{Administer: true}))
		require.NoError(t, db.Cluster().Grant(t.Context(), "app", skiff.Rights{
			Read:  clustertest.Prefixes("job"),
			Write: clustertest.Prefixes("job"),
		}))

		jobLock, err := Take(t.Context(), db.As("app"), "job", Options{})
		require.NoError(t, err)

		for commit, err := range queueOf(db).Watch(t.Context(), nil) {
			require.NoError(t, err)
			if len(commit.Changes) > 1 {
				t.Errorf("the release has deleted %d keys, want 1", len(commit.Changes))
			}
			if len(commit.Changes) > 0 {
				break
			}
			require.NoError(t, jobLock.Close(t.Context()))
		}
	})
}
