package life_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// The only member of a cluster has no other leader to wait for, so it is ready before an election
// timeout has passed. It does wait if its directory may have been rolled back, or if its options
// name peers.
func TestSingleNodeStartsAtOnce(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name   string
		before func(c *clustertest.Cluster) // what happens before the start
		waits  bool
	}{
		{name: "new", before: func(*clustertest.Cluster) {}},
		{name: "restarted", before: func(c *clustertest.Cluster) { c.Start(0); c.Put(0, "k"); c.Stop(0) }},
		{name: "killed", before: func(c *clustertest.Cluster) { c.Start(0); c.Put(0, "k"); c.StopAbruptly(0) }},
		{name: "founded before it could lead", before: func(c *clustertest.Cluster) { c.Start(0); c.StopAbruptly(0) }},
		{name: "unused for a day", waits: true, before: func(c *clustertest.Cluster) {
			c.Start(0)
			c.Put(0, "k")
			c.Stop(0)
			time.Sleep(24 * time.Hour)
		}},
		{name: "with peers", waits: true, before: func(c *clustertest.Cluster) {
			c.Start(0)
			c.Put(0, "k")
			c.Stop(0)
			c.ChangeNode = func(_ int, o *skiff.Options) { o.Peers = []string{"/ip4/10.0.0.9/tcp/9490"} }
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.Prepare(t, 1, nil)
				test.before(c)
				begun := time.Now()
				c.Start(0)
				c.WaitReady()
				if took := time.Since(begun); took >= c.Options.HeartbeatTimeout != test.waits {
					t.Errorf("ready after %v, and HeartbeatTimeout is %v, want a wait of at least that: %v",
						took, c.Options.HeartbeatTimeout, test.waits)
				}
				c.Put(0, "k")
			})
		})
	}
}

// The only member of a cluster serves linearizable reads without a quorum check, until a second
// voter is added.
func TestReadsOfAGrowingCluster(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, clustertest.InMemory)
		db := c.Node(0).DB()
		second := c.Add(clustertest.Standby)
		joined := make(chan error, 1)
		go func() { joined <- c.Node(0).Join(clustertest.Context(t), c.Addrs[second]) }()
		value := ""
		for n, growing := 0, true; growing; n++ {
			select {
			case err := <-joined:
				require.NoError(t, err)
				growing = false
			default:
			}
			value = fmt.Sprint(n)
			clustertest.MustPut(t, db, "n", value)
			clustertest.WantValue(t, db, "n", value)
			time.Sleep(time.Millisecond) // lets the bubble's clock advance
		}
		clustertest.WantValue(t, c.Node(second).DB(), "n", value)

		c.Net.Partition(c.Addrs, c.Addrs[:1], c.Addrs[1:])
		ctx, cancel := context.WithTimeout(context.Background(), c.Options.HeartbeatTimeout/3) // node 0 is still the leader
		defer cancel()
		if value, err := db.WithContext(ctx).Get([]byte("n"), nil); err == nil {
			t.Errorf("a leader without quorum has read %s", value)
		}
		c.Net.Heal()
		c.WaitReady()

		c.Leave(0, second)
		c.Stop(second)
		clustertest.MustPut(t, db, "n", "alone again")
		clustertest.WantValue(t, db, "n", "alone again")
	})
}
