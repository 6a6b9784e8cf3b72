package overload_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/load"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/skifftest"
)

// overload offers three times the capacity for d, and returns once the queues are full.
func (c *cluster) overload(d, timeout time.Duration, dbs ...*skiff.DB) {
	c.beside(3*capacity, d, timeout, put(valueSize, dbs...))
	time.Sleep(2*timeout + time.Second)
}

func TestOthersKeepWorkingUnderOverload(t *testing.T) {
	run(t, []scenario{
		{"patient callers", narrow, true, func(c *cluster) {
			c.overload(2*measured, time.Second, c.atLeader())
			c.wantHealthy(load.Open(5, measured, 5*time.Second, put(100, c.atLeader())), 4*time.Second)
		}},
		{"locks beside the leader's callers", narrow, true, func(c *cluster) { c.checkLeases(c.atLeader()) }},
		{"locks beside clients", narrow, false, func(c *cluster) { c.checkLeases(c.dial(200)...) }},
		{"a client that stops reading", narrow, true, func(c *cluster) {
			stuck := put(valueSize, c.Client())
			require.NoError(c.t, stuck(c.t.Context()))
			for _, i := range c.Members() {
				c.SetLink(i, skifftest.Client, skifftest.Link{Bandwidth: 1})
			}
			c.beside(3*capacity, 2*measured, time.Second, stuck)
			time.Sleep(4 * time.Second)
			c.wantHealthy(load.Open(capacity/2, measured, time.Second, put(valueSize, c.atFollower())), time.Second)
			c.Heal()
		}},
	})
}

// checkLeases overloads the cluster with callers that are more patient than a lock's holder. The
// holder must keep one lock and release another, and leases must expire.
func (c *cluster) checkLeases(dbs ...*skiff.DB) {
	const ttl, timeout = 3 * time.Second, 5 * time.Second
	t, db := c.t, c.dial(1)[0]
	take := func(name string) *lock.Lock {
		jobLock, err := lock.Take(t.Context(), db, name, lock.Options{TTL: ttl})
		require.NoError(t, err)
		return jobLock
	}
	kept, released := take("kept"), take("released")
	abandoned, err := db.Leases().Grant(t.Context(), 12*time.Second)
	require.NoError(t, err)
	clustertest.MustPut(t, db.Leases().DB(abandoned.ID), "leased", "v")
	require.NoError(t, errOf(db.Leases().Renew(t.Context(), abandoned.ID))) // as a holder does before it dies

	c.overload(18*time.Second, timeout, dbs...)
	c.wantHealthy(load.Closed(1, 0, time.Second, func(ctx context.Context) error { return released.Close(ctx) }), 500*ms)
	time.Sleep(2 * time.Second)
	clustertest.WantAbsent(t, db, "leased")
	time.Sleep(4 * time.Second)
	require.NoError(t, context.Cause(kept.Context()))
	require.NoError(t, kept.Close(t.Context()))
}

func errOf[T any](_ T, err error) error { return err }

func TestLeaderChangesUnderOverload(t *testing.T) {
	run(t, []scenario{
		{"transfer", narrow, true, func(c *cluster) {
			c.overload(measured, time.Second, c.dial(20)...)
			ctx, cancel := context.WithTimeout(c.t.Context(), 3*time.Second)
			defer cancel()
			require.NoError(c.t, c.Node(c.leader).TransferLeadership(ctx, c.Address((c.leader+1)%3)))
		}},
		{"a graceful stop costs no more than a crash", narrow, true, func(c *cluster) {
			if stop, crash := c.leaderless(c.Stop), c.leaderless(c.Kill); stop > crash {
				c.t.Errorf("the next leader took %v after a stop, want at most the %v after a crash", stop, crash)
			}
		}},
		{"the leader's disk hangs", narrow, false, func(c *cluster) {
			c.overload(3*time.Second, time.Second, c.dial(20)...)
			c.SlowDisk(c.leader, 40*time.Second)
			c.wantHealthy(load.Open(50, measured, time.Minute, put(valueSize, c.atLeader())), 6*time.Second)
			c.HealDisk(c.leader)
		}},
	})
}

// leaderless takes the leader down under overload, and returns the time from its last commit until
// another member leads. The next commit also waits for the slower follower, whose lag is a matter of
// chance.
func (c *cluster) leaderless(takeDown func(node int)) time.Duration {
	old := c.WaitLeader()
	leader, others := c.Node(old), []*skiff.Node{c.Node((old + 1) % 3), c.Node((old + 2) % 3)}
	c.overload(5*time.Second, time.Second, others[0].DB(), others[1].DB())
	var took time.Duration
	c.running.Go(func() {
		lastCommit, index := time.Now(), leader.Stats().CommitIndex
		for !slices.ContainsFunc(others, func(n *skiff.Node) bool { return n.Leader() == n.Address() }) {
			if current := leader.Stats().CommitIndex; current > index {
				lastCommit, index = time.Now(), current
			}
			time.Sleep(5 * ms)
		}
		took = time.Since(lastCommit)
	})
	takeDown(old)
	c.running.Wait()
	c.Restart(old)
	c.WaitReady()
	c.t.Log("no leader for", took)
	return took
}
