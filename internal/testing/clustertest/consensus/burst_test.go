package consensus_test

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// manyClients returns clients with open sessions. Each of their writes is a log entry of its own.
func manyClients(t *testing.T, c *skifftest.Cluster, n int) (clients []*skiff.DB) {
	for range n {
		db, err := skiff.Dial(t.Context(), []string{c.Address(c.WaitLeader())}, skiff.DialOptions{Transport: c.Transport("clients")})
		require.NoError(t, err)
		t.Cleanup(func() { _ = db.Close() })
		require.NoError(t, db.Put([]byte("k"), nil, nil))
		clients = append(clients, db)
	}
	return clients
}

// putOnce lets each client put one key.
func putOnce(clients []*skiff.DB) (wait func() []error) {
	var puts sync.WaitGroup
	errs := make([]error, len(clients))
	for i, db := range clients {
		puts.Go(func() { errs[i] = db.Put(fmt.Append(nil, i), nil, nil) })
	}
	return func() []error { puts.Wait(); return errs }
}

// raft pipelines one full request per write or CommitTimeout. The rest of a burst must not wait.
func TestManySmallWritesDoNotWaitForTimer(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const limit = 50 * time.Millisecond
		c := skifftest.New(t, 3, productionTiming)
		c.SetLinks(skifftest.Link{Delay: 100 * time.Microsecond})
		clients := manyClients(t, c, 300)
		for i := range 3 {
			c.SlowDisk(i, time.Millisecond)
		}
		wait, begun := putOnce(clients), time.Now()
		require.NoError(t, errors.Join(wait()...))
		if got := time.Since(begun); got > limit {
			t.Errorf("%d puts took %v, want at most %v", len(clients), got, limit)
		}
	})
}

// The leader is deposed while its pipelines send a burst, and gets other entries at those indexes.
func TestLeaderIsDeposedDuringManySmallWrites(t *testing.T) {
	t.Parallel()
	testmode.OnlyFull(t)
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3, productionTiming)
		clients, leader := manyClients(t, c, 400), c.WaitLeader()
		c.SetLinks(skifftest.Link{Delay: time.Millisecond})
		for i := range 3 {
			c.SlowDisk(i, 10*time.Millisecond)
		}

		wait := putOnce(clients)
		time.Sleep(35 * time.Millisecond) // the followers have a part of the burst
		for _, follower := range []int{(leader + 1) % 3, (leader + 2) % 3} {
			c.Cut(leader, follower)
		}
		time.Sleep(3 * time.Second)
		c.Heal()

		errs := wait()
		c.WaitReady()
		c.WantSame()

		if !slices.Contains(errs, nil) {
			t.Fatalf("no write was acknowledged; the first failed with: %v", errs[0])
		}
		for i, putErr := range errs {
			if has, err := c.DB(leader).Has(fmt.Append(nil, i), nil); putErr == nil && !has {
				t.Errorf("write %d was acknowledged, and is missing: %v", i, err)
			}
		}
	})
}
