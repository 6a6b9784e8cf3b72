package consensus_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/load"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

const roundTrip = 20 * time.Millisecond

// tripLimits is the table of round trips in docs/performance.md, with a margin for batching.
var tripLimits = []struct {
	name string
	do   func(db *skiff.DB, key []byte) error

	leader, followerOf3, followerOf5, replica float64

	client float64 // between a client and its node
	deep   bool    // only deep runs count it between members, where it sends nothing that other rows do not
}{
	{name: "get", do: getKey, leader: 1.15, followerOf3: 1.15, followerOf5: 2.2, replica: 2.2, client: 1},
	{name: "lease get", do: with(skiff.LeaseReads, getKey), leader: 0.05, followerOf3: 1.15, followerOf5: 1.15, replica: 1.15, client: 1},
	{name: "stale get", do: with(skiff.StaleReads, getKey), client: 1, deep: true},
	{name: "get many", do: getKeys, leader: 1.15, followerOf3: 1.15, followerOf5: 2.2, replica: 2.2, client: 1, deep: true},
	{name: "table scan", do: scanRows, leader: 1.15, followerOf3: 1.15, followerOf5: 2.2, replica: 2.2, client: 1, deep: true},
	{name: "iterator", do: iterate, leader: 1.15, followerOf3: 1.15, followerOf5: 2.2, replica: 2.2, client: 2, deep: true},
	{name: "put", do: putKey, leader: 1.22, followerOf3: 2.25, followerOf5: 2.25, replica: 2.25, client: 1},
	{name: "table update", do: updateRow, leader: 2.35, followerOf3: 3.35, followerOf5: 4.4, replica: 4.4, client: 2, deep: true},
	{name: "update", do: updateKey, leader: 2.35, followerOf3: 3.35, followerOf5: 4.4, replica: 4.4, client: 2},
	{name: "view", do: viewKey, leader: 1.15, followerOf3: 1.15, followerOf5: 2.2, replica: 2.2, client: 1, deep: true},
	{
		name:        "update without reads",
		do:          putInUpdate,
		leader:      1.22,
		followerOf3: 2.25,
		followerOf5: 2.25,
		replica:     2.25,
		client:      1,
		deep:        true,
	},
	{
		name:        "stale update",
		do:          with(skiff.StaleReads, updateKey),
		leader:      1.22,
		followerOf3: 2.25,
		followerOf5: 2.25,
		replica:     2.25,
		client:      2,
	},
}

func getKeys(db *skiff.DB, key []byte) error {
	_, err := db.GetMany(context.Background(), []byte("k"), key)
	return err
}

func rawRows(db *skiff.DB) *table.Table[string, []byte] {
	return table.New[string, []byte](db, "k").WithValues(table.Raw{})
}

func scanRows(db *skiff.DB, _ []byte) error {
	for _, err := range rawRows(db).Scan(context.Background(), table.Range[string]{Limit: 10}) {
		if err != nil {
			return err
		}
	}
	return nil
}

func updateRow(db *skiff.DB, key []byte) error {
	_, err := rawRows(db).Update(context.Background(), string(key), func(old []byte, _ bool) ([]byte, error) {
		return append(old, '!'), nil
	})
	return err
}

func iterate(db *skiff.DB, _ []byte) error {
	it := db.NewIterator(nil, nil)
	defer it.Release()
	it.First()
	return it.Error()
}

func getKey(db *skiff.DB, _ []byte) error {
	_, err := db.Get([]byte("k"), nil)
	return err
}

func putKey(db *skiff.DB, key []byte) error { return db.Put(key, make([]byte, 100), nil) }

func updateKey(db *skiff.DB, key []byte) error {
	return db.Update(context.Background(), func(tx *skiff.Tx) error {
		if _, err := tx.Get([]byte("k")); err != nil {
			return err
		}
		return tx.Put(key, nil)
	})
}

func viewKey(db *skiff.DB, _ []byte) error {
	return db.View(context.Background(), func(tx *skiff.Tx) error {
		_, err := tx.Get([]byte("k"))
		return err
	})
}

func putInUpdate(db *skiff.DB, key []byte) error {
	return db.Update(context.Background(), func(tx *skiff.Tx) error { return tx.Put(key, nil) })
}

func with(c skiff.Consistency, do func(*skiff.DB, []byte) error) func(*skiff.DB, []byte) error {
	return func(db *skiff.DB, key []byte) error { return do(db.WithConsistency(c), key) }
}

// Independent requests do not wait for each other's round trips. Disks and CPUs take no time here.
func TestRoundTrips(t *testing.T) {
	t.Parallel()
	testmode.OnlyFull(t)
	rates := []int{2000}
	if testmode.Deep() {
		rates = []int{20, 200, 2000}
	}

	for _, voters := range []int{3, 5} {
		synctest.Test(t, func(t *testing.T) {
			c := skifftest.New(t, voters, productionTiming, skifftest.WithOptions(func(i int, o *skiff.Options) {
				o.Nonvoter = i >= voters
			}))
			replica, leader := c.Add(), c.WaitLeader()
			c.SetLinks(skifftest.Link{Delay: roundTrip / 2})

			for _, op := range tripLimits {
				if op.deep && !testmode.Deep() {
					continue
				}
				check := func(role string, node int, limit float64) {
					clustertest.MustPut(t, c.DB(node), "k", "v") // opens the session
					for _, rate := range rates {
						got := meanTrips(t, c.DB(node), rate, op.do)
						report := t.Logf
						if got > limit {
							report = t.Errorf
						}
						report("%d voters, %s at %s, %d/s: %.2f round trips, want at most %.2f", voters, op.name, role, rate, got, limit)
					}
				}

				check("the leader", leader, op.leader)
				if voters == 3 {
					check("a follower", (leader+1)%voters, op.followerOf3)
					check("a read replica", replica, op.replica)
				} else {
					check("a follower", (leader+1)%voters, op.followerOf5)
				}
			}
		})
	}
}

// The cluster has one node, so only the client's link has a delay.
func TestRoundTripsOfClient(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 1, productionTiming)
		clustertest.MustPut(t, c.Client(), "k", "v") // opens the session
		c.SetLinks(skifftest.Link{Delay: roundTrip / 2})
		for _, op := range tripLimits {
			begun := time.Now()
			require.NoError(t, op.do(c.Client(), []byte("key")))
			if got := float64(time.Since(begun) / roundTrip); got != op.client {
				t.Errorf("%s: %v round trips, want %v", op.name, got, op.client)
			}
		}
	})
}

// meanTrips returns the mean latency of an operation in round trips, after a warm-up.
func meanTrips(t *testing.T, db *skiff.DB, rate int, do func(*skiff.DB, []byte) error) float64 {
	time.Sleep(time.Second) // each measurement starts on an idle cluster
	// Read rounds start to overlap once several have taken long.
	arrive(100, 60, func(int) { _ = getKey(db, nil) })
	warmUp, count := 10+rate/10, 200+rate/10
	var total atomic.Int64
	arrive(rate, warmUp+count, func(n int) {
		begun := time.Now()
		if err := do(db, fmt.Append(nil, "key", n)); err != nil {
			t.Errorf("request %d: %v", n, err)
		}
		if n >= warmUp {
			total.Add(int64(time.Since(begun)))
		}
	})
	return float64(total.Load()) / float64(count) / float64(roundTrip)
}

// arrive starts count requests as a Poisson process with a rate per second, and waits for them.
func arrive(rate, count int, request func(n int)) {
	random := rand.New(rand.NewPCG(uint64(rate), 7))
	var running sync.WaitGroup
	for n := range count {
		time.Sleep(time.Duration(random.ExpFloat64() * float64(time.Second) / float64(rate)))
		running.Go(func() { request(n) })
	}
	running.Wait()
}

// Callers that each wait for their previous write settle into several groups. No group may wait for
// more writes in every round.
func TestSequentialWritersTakeOneRoundTrip(t *testing.T) {
	if testmode.Race {
		t.Skip("the race detector schedules goroutines in random order, which splits the groups")
	}
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const puts, limit = 20, 1.2
		c := skifftest.New(t, 3, productionTiming)
		db := c.DB(c.WaitLeader())
		c.SetLinks(skifftest.Link{Delay: roundTrip / 2})
		clustertest.MustPut(t, db, "k", "v") // opens the session

		for _, callers := range []int{4, 16, 64} {
			time.Sleep(time.Second) // heartbeats measure the idle link
			var total atomic.Int64
			arrive(callers*int(time.Second/roundTrip), callers, func(n int) {
				begun := time.Now()
				for range puts {
					if err := putKey(db, fmt.Append(nil, "key", n)); err != nil {
						t.Errorf("caller %d: %v", n, err)
					}
				}
				total.Add(int64(time.Since(begun)))
			})

			got := float64(total.Load()) / float64(callers*puts) / float64(roundTrip)
			if got > limit {
				t.Errorf("%d callers: a put takes %.2f round trips, want at most %.2f", callers, got, limit)
			}
		}
	})
}

// With real syncs, the window and the linger together leave sequential callers their throughput, and
// cost independent callers little.
func TestPutsBetweenRegionsWithFastSyncs(t *testing.T) {
	if testmode.Race {
		t.Skip("the race detector schedules goroutines in random order, which splits the groups")
	}
	t.Parallel()
	testmode.OnlyFull(t)
	synctest.Test(t, func(t *testing.T) {
		const callers, seconds, minRate, maxTrips = 16, 3, 670, 1.15
		c := skifftest.New(t, 3, productionTiming)
		db := c.DB(c.WaitLeader())
		c.SetLinks(skifftest.Link{Delay: roundTrip / 2})
		for i := range 3 {
			c.SlowDisk(i, 500*time.Microsecond)
		}
		clustertest.MustPut(t, db, "k", "v") // opens the session

		for _, rate := range []int{20, 200, 2000} {
			if got := meanTrips(t, db, rate, putKey); got > maxTrips {
				t.Errorf("%d/s: a put takes %.2f round trips, want at most %.2f", rate, got, maxTrips)
			}
		}

		calls := load.Closed(callers, seconds*time.Second, time.Second, func(context.Context) error { return putKey(db, []byte("k")) })
		if rate := len(calls.Succeeded()) / seconds; rate < minRate {
			t.Errorf("%d callers put %d times a second, want at least %d", callers, rate, minRate)
		}
	})
}

// Writes arrive twice as fast as a link of 5 Mbit/s carries them. They must queue at the leader, and
// not on the link, where heartbeats would wait behind them.
func TestOverloadedLinkCausesNoElection(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const bandwidth, rate, seconds = 5_000_000 / 8, 300, 4
		c := skifftest.New(t, 3, productionTiming)
		leader := c.Node(c.WaitLeader())
		term := leader.Stats().Term
		c.SetLinks(skifftest.Link{Delay: roundTrip / 2, Bandwidth: bandwidth})
		time.Sleep(time.Second) // heartbeats measure the idle link
		value := payload.Incompressible(2 * bandwidth / rate)
		arrive(rate, rate*seconds, func(n int) {
			if err := leader.DB().Put([]byte("k"), value, nil); err != nil {
				t.Errorf("put %d: %v", n, err)
			}
		})
		if got := leader.Stats().Term; got != term {
			t.Errorf("the term is %d, want still %d", got, term)
		}
	})
}

// Members are 70 ms apart, and the followers' syncs suddenly slow down, as on a throttled volume.
// Each request that is already on its way costs a sync, so there must be few of them.
func TestSyncsSlowDownBetweenRegions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const slowSync = 400 * time.Millisecond
		const limit = 12 * slowSync
		c := skifftest.New(t, 3, productionTiming)
		leader := c.WaitLeader()
		c.SetLinks(skifftest.Link{Delay: 35 * time.Millisecond})
		for i := range 3 {
			c.SlowDisk(i, time.Millisecond)
			defer c.HealDisk(i)
		}
		time.Sleep(3 * time.Second) // heartbeats measure the idle link

		var puts sync.WaitGroup
		puts.Go(func() {
			arrive(200, 500, func(n int) {
				begun := time.Now()
				if err := putKey(c.DB(leader), []byte("k")); err != nil || time.Since(begun) > limit {
					t.Errorf("put %d: got %v after %v, want success within %v", n, err, time.Since(begun), limit)
				}
			})
		})

		time.Sleep(500 * time.Millisecond)
		c.SlowDisk((leader+1)%3, slowSync)
		c.SlowDisk((leader+2)%3, slowSync)
		puts.Wait()
	})
}
