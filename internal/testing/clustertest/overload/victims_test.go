package overload_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/load"
	"github.com/skiffdb/skiff/skifftest"
)

const measured = 8 * time.Second

// Callers that give up do not mean that a cluster is overloaded.
func TestImpatientCallersSlowNobody(t *testing.T) {
	run(t, []scenario{
		{"deadline below the round trip", distant, true, func(c *cluster) {
			op := put(100, c.atLeader())
			c.beside(50, measured, 80*ms, op)
			c.wantHealthy(load.Open(100, measured, defaultTimeout, op), 200*ms)
		}},
		{"deadline just above a sync", near, true, func(c *cluster) {
			c.slowDisks(100 * ms)
			op := put(2000, c.atLeader())
			c.beside(100, measured, 120*ms, op)
			c.wantHealthy(load.Open(200, measured, defaultTimeout, op), time.Second)
		}},
		{"slow disks", near, false, func(c *cluster) {
			c.slowDisks(100 * ms)
			op := put(2000, c.atLeader())
			c.beside(50, measured, time.Hour, canceled(0, time.Second, op))
			c.wantHealthy(load.Open(200, measured, defaultTimeout, op), time.Second)
		}},
		{"packet loss", skifftest.Link{Delay: 10 * ms, Drop: 0.005}, false, func(c *cluster) {
			op := put(2000, c.atFollower())
			c.beside(50, measured, time.Hour, canceled(0, 300*ms, op))
			c.wantHealthy(load.Open(200, measured, defaultTimeout, op), 2*time.Second)
		}},
		{"a client with large writes", skifftest.Link{Delay: 20 * ms, Bandwidth: 10 * tenMbit}, false, func(c *cluster) {
			c.beside(3, measured, 100*ms, put(800<<10, c.dial(1)...))
			c.wantHealthy(load.Open(300, measured, defaultTimeout, put(2000, c.atLeader())), 500*ms)
		}},
	})
}

// A cluster that has become slower, but still keeps up, is not throttled for long.
func TestSlowerClusterIsNotThrottled(t *testing.T) {
	after := func(change func(*cluster), p99 time.Duration) func(*cluster) {
		return func(c *cluster) {
			op := put(2000, c.atLeader())
			load.Open(300, time.Second, time.Second, op)
			change(c)
			c.wantHealthy(load.Open(300, measured, defaultTimeout, op), p99)
		}
	}
	run(t, []scenario{
		{"disks", near, true, after(func(c *cluster) { c.slowDisks(100 * ms) }, 2*time.Second)},
		{"links", near, false, after(func(c *cluster) { c.linkMembers(skifftest.Link{Delay: 100 * ms}) }, 4*time.Second)},
		{"disks, until some callers give up", near, true, func(c *cluster) {
			op := put(2000, c.atLeader())
			load.Open(300, time.Second, time.Second, op)
			// A put takes two to four syncs. At first it also waits for the requests that were in flight.
			c.slowDisks(300 * ms)
			const timeout = 1250 * ms
			adapted := time.Now().Add(12 * time.Second)
			c.wantHealthy(load.Open(300, 2*measured, timeout, op).Since(adapted), timeout)
		}},
		{"the leader's disk", near, true, func(c *cluster) {
			op := put(2000, c.atLeader())
			const syncTime = 300 * ms
			time.AfterFunc(time.Second, func() { c.SlowDisk(c.leader, syncTime) })

			// A put takes up to four syncs. It waits for the sync in progress, and then for its
			// own, while the replication window is full. The AppendEntries that then carries it
			// may end with an entry that has just missed the third sync, and the leader counts
			// the reply only once it has stored that entry too.
			const timeout = 4*syncTime + 50*ms
			c.wantHealthy(load.Open(500, 5*time.Second, timeout, op), timeout)
		}},
		{"after a lost quorum", distant, true, func(c *cluster) {
			op := put(2000, c.atLeader())
			c.beside(300, 2*measured, time.Second, op)
			time.Sleep(time.Second)
			c.Partition([]int{0}, []int{1}, []int{2})
			time.Sleep(3 * time.Second)
			c.Heal()
			c.linkMembers(distant)
			c.wantHealthy(load.Closed(1, 0, defaultTimeout, op), defaultTimeout)
			time.Sleep(2 * time.Second)
			c.wantHealthy(load.Open(50, measured/2, time.Second, op), 600*ms)
		}},
	})
}

// No limit sustains itself. Package disturbance draws such cases at random.
func TestLoadIsServedAfterStall(t *testing.T) {
	run(t, []scenario{
		// Under a limit, batches exceed 64 KiB, and need another round trip.
		{"at a distant follower", skifftest.Link{Delay: 35 * ms}, false, func(c *cluster) {
			c.slowDisks(20 * ms)
			time.AfterFunc(2*time.Second, func() { c.slowDisks(time.Second) })
			time.AfterFunc(2500*ms, func() { c.slowDisks(20 * ms) })
			recovered := time.Now().Add(8 * time.Second)
			calls := load.Open(800, 11*time.Second, 500*ms, put(4000, c.atFollower())).Since(recovered)
			// Even without a stall or a limit, the latency of this load peaks near its deadline. A
			// persistent limit fails half of the calls.
			c.t.Log(calls)
			if len(calls) == 0 || len(calls.Failed()) > len(calls)/20 {
				c.t.Errorf("got %v; want at most 5%% to fail", calls)
			}
		}},
		// The short latency that it had as the leader no longer applies.
		{"at a former leader", near, true, func(c *cluster) {
			op := put(4000, c.atLeader())
			load.Open(10, time.Second, time.Second, op)
			c.Transfer((c.leader + 1) % 3)
			c.linkMembers(skifftest.Link{Delay: 35 * ms})
			c.slowDisks(10 * ms)
			time.Sleep(2 * time.Second)
			time.AfterFunc(time.Second, func() { c.slowDisks(700 * ms) })
			time.AfterFunc(1500*ms, func() { c.slowDisks(10 * ms) })
			recovered := time.Now().Add(7 * time.Second)
			c.wantHealthy(load.Open(800, 9*time.Second, 500*ms, op).Since(recovered), 500*ms)
		}},
		// The rate during the stall is not the capacity.
		{"a repeated burst", near, true, func(c *cluster) {
			burst := func(n int) load.Calls { return load.Closed(n, 0, time.Second, put(50, c.atLeader())) }
			burst(1)
			time.Sleep(3 * time.Second)
			c.slowDisks(1100 * ms)
			burst(20_000)
			c.slowDisks(0)
			time.Sleep(200 * ms)
			c.wantHealthy(burst(1), time.Second)
			c.wantHealthy(burst(20_000), time.Second)
		}},
	})
}

// Each client's put is a log entry. Seven requests of 64 entries per round trip would not carry them.
func TestManyClientsBetweenRegions(t *testing.T) {
	run(t, []scenario{
		{"400 clients", skifftest.Link{Delay: 75 * ms}, false, func(c *cluster) {
			op := put(50, c.dial(400)...)
			c.slowDisks(ms / 2)
			time.Sleep(time.Second)
			c.wantHealthy(load.Open(4000, 5*time.Second, time.Second, op), time.Second)
		}},
	})
}

// Callers that wait for each other saturate a cluster, but cannot overload it.
func TestClosedLoadGetsNoTimeouts(t *testing.T) {
	const callers = 3 * capacity // each call waits for 3 s
	loader := func(c *cluster, op load.Op, p99 time.Duration) {
		c.beside(5, 3*measured, time.Hour, canceled(0, defaultTimeout, op))
		c.wantHealthy(load.Closed(callers, 3*measured, defaultTimeout, op), p99)
	}
	run(t, []scenario{
		{"one loader", narrow, false, func(c *cluster) { loader(c, put(valueSize, c.atLeader()), 4*time.Second) }},
		{"200 clients", narrow, false, func(c *cluster) { loader(c, put(valueSize, c.dial(200)...), 7*time.Second) }},
		{"one large loader beside small ones", narrow, false, func(c *cluster) {
			large := c.dial(1)
			for _, db := range c.dial(50) {
				c.running.Go(func() { load.Closed(9, 3*measured, time.Minute, put(valueSize, db)) })
			}
			time.Sleep(4 * time.Second)
			c.wantHealthy(load.Closed(callers, 2*measured, defaultTimeout, put(valueSize, large...)), defaultTimeout)
		}},
		{"10,000 callers", near, true, func(c *cluster) {
			c.slowDisks(300 * ms)
			c.wantHealthy(load.Closed(10_000, 2*time.Second, defaultTimeout, put(100, c.atLeader())), 5*time.Second)
		}},
		{"a burst between regions", distant, true, func(c *cluster) {
			op := put(2000, c.atLeader())
			load.Open(10, time.Second, time.Second, op)
			c.wantHealthy(load.Closed(2000, 0, defaultTimeout, op), 2*time.Second)
		}},
		{"background writes", skifftest.Link{Delay: 10 * ms}, false, func(c *cluster) {
			op := put(2000, c.atLeader().InBackground())
			c.beside(50, measured, time.Second, put(100, c.atLeader()))
			c.beside(2, measured, 300*ms, op)
			c.wantHealthy(load.Closed(500, measured, time.Minute, op), 4*time.Second)
		}},
		{"large writes", skifftest.Link{Delay: ms, Bandwidth: 12 * tenMbit}, false, func(c *cluster) {
			c.beside(200, measured, time.Second, put(100, c.atLeader()))
			time.Sleep(100 * ms)
			c.wantHealthy(load.Closed(1100, 0, defaultTimeout, put(64<<10, c.atLeader())), defaultTimeout)
		}},
		{"after an outage", narrow, false, func(c *cluster) {
			began := time.Now()
			var calls load.Calls
			c.running.Go(func() { calls = load.Closed(callers, time.Minute, defaultTimeout, put(valueSize, c.atLeader())) })
			time.Sleep(5 * time.Second)
			c.Partition([]int{0}, []int{1}, []int{2})
			time.Sleep(9 * time.Second)
			c.Heal()
			c.linkMembers(narrow)
			c.running.Wait()
			c.wantHealthy(calls.Since(began.Add(35*time.Second)), defaultTimeout)
		}},
	})
}

// Once thousands of callers wait in vain, further ones fail at once. A patient caller still gets its
// turn, and nobody is refused after the overload.
func TestExcessCallersAreRefusedEarly(t *testing.T) {
	run(t, []scenario{
		{"by a client", narrow, true, func(c *cluster) {
			const rate, overload = 10_000, 3 * time.Second
			op := put(1000, c.dial(1)...)
			settled := time.Now().Add(overload / 2)
			c.running.Go(func() { c.wantHealthy(load.Open(5, overload, defaultTimeout, op), 4*time.Second) })
			calls := load.Open(rate, overload, time.Second, op).Since(settled)
			atOnce := func(call load.Call) bool { return call.Took == 0 }
			refused := calls.Failed().Where(atOnce)
			c.t.Logf("%v; %d were refused", calls, len(refused))
			if len(refused) < len(calls)/4 || len(calls.Succeeded()) < 1000 {
				c.t.Fatalf("want a quarter to be refused, and 1,000 to succeed")
			}
			if err := refused[0].Err; !errors.Is(err, skiff.ErrNotApplied) || !errors.Is(err, context.DeadlineExceeded) {
				c.t.Errorf("got %v, want ErrNotApplied and DeadlineExceeded, as after the wait", err)
			}
			time.Sleep(4 * time.Second)
			if n := len(load.Closed(5000, 0, time.Second, op).Where(atOnce)); n > 0 {
				c.t.Errorf("%d calls of a later burst were refused, want 0", n)
			}
		}},
	})
}
