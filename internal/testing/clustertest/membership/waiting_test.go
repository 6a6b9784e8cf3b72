package membership_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A node that is not ready reports the nodes that it waits for, and the reasons.
func TestWaitingForNamesNodes(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 3, nil)
		n := c.NewNode(0)
		warnings := n.Subscribe(10, skiff.KindWarning)
		require.NoError(t, n.Start(clustertest.Context(t)))
		c.Nodes[0] = n
		const founding = "waiting for 2 of 3 initial members: 10.0.0.2:9490 connection refused, 10.0.0.3:9490 connection refused"
		c.WantWaiting(0, founding)
		if e := clustertest.NextOf[skiff.Warning](t, warnings); !strings.Contains(e.Err.Error(), founding) {
			t.Errorf("got the warning %v, want text with %q", e.Err, founding)
		}
		time.Sleep(5 * time.Minute)
		select {
		case e := <-warnings.C:
			t.Errorf("the warning is repeated: %v", e)
		default:
		}

		c.Start(1)
		c.Start(2)
		c.WantOneCluster()
		if got := c.Node(0).Stats().WaitingFor; got != "" {
			t.Errorf("ready, it waits for %q, want nothing", got)
		}
		c.StopAbruptly(1)
		c.StopAbruptly(2)
		c.WantWaiting(0, "waiting for 2 of 3 voters: 10.0.0.2:9490 connection refused, 10.0.0.3:9490 connection refused")
		for !strings.Contains(clustertest.NextOf[skiff.Warning](t, warnings).Err.Error(), "2 of 3 voters") {
			// Skips an earlier warning about the first leader.
		}

		standing := c.Add(clustertest.Standby)
		c.WantWaiting(standing, "waiting until a member adds this node (skiff join 10.0.0.4:9490)")
		joining := c.Add(func(o *skiff.Options) { o.Join = c.AddrsOf(1, standing) })
		c.WantWaiting(joining,
			"waiting to be added by 2 of 2 members: 10.0.0.2:9490 connection refused, 10.0.0.4:9490 is in no cluster itself")
	})
}

// A node keeps asking to join while the leader cannot connect to it, and reports which direction
// fails.
func TestJoinRetriesUntilTheLeaderCanConnect(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		joining := c.Reserve(func(o *skiff.Options) { o.Join = c.AddrsOf(0) })
		c.Net.Shield(c.Addrs[joining])
		node := c.Start(joining)
		ready := make(chan error, 1)
		go func() { ready <- node.WaitReady(t.Context()) }()
		select {
		case err := <-ready:
			t.Fatalf("WaitReady has given up: %v", err)
		case <-time.After(20 * time.Second):
		}
		c.WantWaiting(joining, fmt.Sprintf("the leader, 10.0.0.%d:9490, cannot connect to this node at 10.0.0.4:9490 yet; retrying",
			c.WaitLeader()+1))

		c.Net.Heal()
		require.NoError(t, <-ready)
		c.WantMembers([]int{0, 1, 2, joining}, nil)
	})
}

// Machines without power close no connections. Their survivor must not report them as reachable.
func TestWaitingForSilentVoters(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		survivor := c.Follower()
		c.Isolate(survivor)
		defer c.Net.Heal()
		var reason string
		for range 100 {
			time.Sleep(100 * time.Millisecond)
			if reason = c.Node(survivor).Stats().WaitingFor; strings.Contains(reason, "all are reachable") {
				t.Fatalf("got %q, want no claim that all are reachable", reason)
			}
		}
		if !strings.HasPrefix(reason, "waiting for 2 of 3 voters: ") {
			t.Errorf("got %q, want the two silent voters", reason)
		}
	})
}

// A joining node is admitted before it receives the log. In between, it must neither bootstrap, nor
// compare its initial members with those of the nodes that it asks.
func TestAdmittedNodeWaitsForTheLog(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, nil)
		empty := c.Add(clustertest.Standby)
		joining := c.Reserve(func(o *skiff.Options) { o.Join = c.AddrsOf(0, empty) })
		c.Net.SetLinks(memnet.Link{Delay: 20 * time.Millisecond})
		node := c.Start(joining)
		clustertest.Until(t, "the node is admitted", func() bool { return node.State() != skiff.StateWaiting })
		c.Isolate(0)

		ready := make(chan error, 1)
		go func() { ready <- node.WaitReady(t.Context()) }()
		select {
		case err := <-ready:
			t.Fatalf("WaitReady has returned without a leader: %v", err)
		case <-time.After(20 * time.Second):
		}
		c.Net.Heal()
		require.NoError(t, <-ready)
		c.Stop(empty)
		c.WantMembers([]int{0, joining}, nil)
	})
}
