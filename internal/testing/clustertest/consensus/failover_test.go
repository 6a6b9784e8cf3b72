package consensus_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// productionTiming replaces skifftest's short timeouts by the defaults.
var productionTiming = skifftest.WithOptions(func(_ int, o *skiff.Options) { o.Timing = skiff.Timing{} })

// A put at a follower succeeds soon after HeartbeatTimeout, 500 ms, has passed since the leader's
// machine died. Between distant members, split votes would add seconds.
func TestFailoverTime(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	const ms = time.Millisecond
	for i, test := range []struct {
		voters                 int
		roundTrip, median, p90 time.Duration
	}{
		{3, ms, 600 * ms, 700 * ms},
		{5, ms, 600 * ms, 700 * ms},
		{3, 20 * ms, 850 * ms, 950 * ms},
		{3, 150 * ms, 2500 * ms, 3900 * ms},
		{3, 200 * ms, 3000 * ms, 4400 * ms},
	} {
		t.Run(fmt.Sprintf("%d voters %v apart", test.voters, test.roundTrip), func(t *testing.T) {
			samples := 40
			if i > 0 {
				testmode.OnlyDeep(t)
				samples = 100 // between regions, the p90 of 40 samples varies by more than a second
			}

			synctest.Test(t, func(t *testing.T) {
				c := skifftest.New(t, test.voters, productionTiming)
				link := skifftest.Link{Delay: test.roundTrip / 2, Jitter: test.roundTrip / 20}
				c.SetLinks(link)

				random := rand.New(rand.NewPCG(c.Seed(), 0))
				took := make([]time.Duration, samples)
				for i := range took {
					took[i] = timeFailover(t, c, random, func(leader int) { cutOff(c, leader) })
					c.Heal()
					c.SetLinks(link)
				}

				slices.Sort(took)
				median, p90 := took[len(took)/2], took[len(took)*9/10]
				t.Logf("median %v, p90 %v, longest %v", median, p90, slices.Max(took))
				if median > test.median || p90 > test.p90 {
					t.Errorf("median %v and p90 %v, want at most %v and %v", median, p90, test.median, test.p90)
				}
			})
		})
	}
}

// cutOff cuts a node's links, so that the others do not see its connections close.
func cutOff(c *skifftest.Cluster, node int) {
	c.Partition(slices.DeleteFunc(c.Members(), func(i int) bool { return i == node }))
}

// Between regions, the attempt to replace a crashed leader early overlaps with the usual failover,
// and both survivors campaign within a round trip. They must rarely split the vote.
//
// With TLS, this round trip is too long for the default timeouts: the first dial can outlast a round
// of pre-votes, and a voter yields only once. So about 2% of the crashes split the vote, and 40%
// without the tie breaker. A split can repeat, which is why the test counts crashes and not terms.
func TestCrashBetweenRegionsCostsOneElection(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const (
			roundTrip = 150 * time.Millisecond
			crashes   = 20
			maxSplits = 4 // exceeded by chance in 1 of 25,000 runs
		)
		c := skifftest.New(t, 3, productionTiming, skifftest.WithTLS())
		c.SetLinks(skifftest.Link{Delay: roundTrip / 2, Jitter: roundTrip / 20})
		random := rand.New(rand.NewPCG(c.Seed(), 0))

		splits := 0
		took := make([]time.Duration, crashes)
		for i := range took {
			term := c.Node(c.WaitLeader()).Term()
			took[i] = timeFailover(t, c, random, func(int) {})
			if c.Node(c.WaitLeader()).Term() > term+1 {
				splits++
			}
		}

		slices.Sort(took)
		median := took[crashes/2]
		t.Logf("%d crashes took more than one election, median %v", splits, median)
		if splits > maxSplits || median > 2500*time.Millisecond {
			t.Errorf("want at most %d such crashes, and a median of 2.5s", maxSplits)
		}
	})
}

// timeFailover kills the leader with puts in flight, and returns how long a put at a follower then
// takes. It restarts the killed node.
func timeFailover(t *testing.T, c *skifftest.Cluster, random *rand.Rand, beforeKill func(leader int)) (took time.Duration) {
	upTo := func(d time.Duration) time.Duration { return time.Duration(random.Int64N(int64(d))) }

	c.WaitReady()
	time.Sleep(3 * time.Second)
	leader := c.WaitLeader()
	follower := c.DB((leader + 1) % len(c.Members()))
	clustertest.MustPut(t, follower, "k", "v")
	time.Sleep(time.Second + upTo(time.Second)) // any phase of the timers

	ctx, cancel := context.WithCancel(t.Context())
	db := c.DB(leader).WithContext(ctx)
	var writing sync.WaitGroup
	for range 20 {
		writing.Go(func() { _ = db.Put([]byte("load"), nil, nil) })
		time.Sleep(upTo(4 * time.Millisecond))
	}

	beforeKill(leader)
	killed := time.Now()
	writing.Go(func() { // concurrently, because Kill waits for the node's goroutines
		if err := follower.Put([]byte("k"), nil, nil); err != nil {
			t.Errorf("put during the failover: %v", err)
		}
		took = time.Since(killed)
	})
	c.Kill(leader)
	cancel()
	writing.Wait()

	c.Restart(leader)
	return took
}

// A leader that stops gracefully hands over to a successor, which must stay the leader. Between
// regions it has too little time to dial its followers after the election.
func TestGracefulStopBetweenRegionsCostsOneElection(t *testing.T) {
	t.Parallel()
	testmode.OnlyFull(t)
	stopGracefully(t, 150*time.Millisecond, 0 /* the default */)
	if testmode.Deep() { // the advice of docs/performance.md
		stopGracefully(t, 300*time.Millisecond, 4*300*time.Millisecond)
	}
}

func stopGracefully(t *testing.T, roundTrip, heartbeatTimeout time.Duration) {
	synctest.Test(t, func(t *testing.T) {
		const stops = 10
		c := skifftest.New(t, 3, skifftest.WithOptions(func(_ int, o *skiff.Options) {
			o.Timing = skiff.Timing{HeartbeatTimeout: heartbeatTimeout}
		}))
		c.SetLinks(skifftest.Link{Delay: roundTrip / 2, Jitter: roundTrip / 20})

		repeated := 0
		for range stops {
			c.WaitReady()
			time.Sleep(65 * time.Second) // idle connections between followers close
			leader := c.WaitLeader()
			follower := c.Node((leader + 1) % 3)
			term := follower.Term()

			var puts sync.WaitGroup
			puts.Go(func() {
				for range 20 {
					if err := putKey(follower.DB(), []byte("k")); err != nil {
						t.Error(err)
					}
				}
			})

			time.Sleep(time.Second)
			c.Stop(leader)
			puts.Wait()

			if follower.Term() > term+1 {
				repeated++
			}
			c.Restart(leader)
		}

		if repeated > 1 {
			t.Errorf("%d of %d graceful stops took more than one election, want at most 1", repeated, stops)
		}
	})
}
