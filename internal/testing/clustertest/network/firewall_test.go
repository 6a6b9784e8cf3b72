package network_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A firewall blocks incoming connections to the leader, which can still dial its followers. The
// leader gives up leadership, so that the other nodes can write.
func TestUnreachedLeaderGivesWay(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{3, 5} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, nodes, nil)
				leader := c.WaitLeader()
				warnings := c.Node(leader).Subscribe(1000, skiff.KindWarning)

				c.Net.Shield(c.Addrs[leader])
				time.Sleep(20 * time.Second)
				for i := range nodes {
					if i != leader {
						c.Put(i, "k")
					}
				}

				e := clustertest.NextOf[skiff.Warning](t, warnings)
				for _, part := range []string{fmt.Sprintf("10.0.0.%d:9490", leader+1), "no data until the port is open"} {
					if !strings.Contains(e.Err.Error(), part) {
						t.Errorf("warning: %v, want %q", e.Err, part)
					}
				}

				c.Net.Heal()
				c.WaitReady()
				c.Put(leader, "k")
			})
		})
	}
}

// Before a firewalled leader steps down, it readmits a wiped voter that cannot connect to ask for
// admission. The next leader needs that voter's vote.
func TestUnreachedLeaderAdmitsLostVoter(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		c.WaitReady()
		leader := c.WaitLeader()
		lost, other := (leader+1)%3, (leader+2)%3
		c.StopAbruptly(lost)
		c.Net.Shield(c.Addrs[leader])
		c.Wipe(lost)
		c.Start(lost)
		time.Sleep(30 * time.Second)
		c.Put(other, "k")
		c.Put(lost, "k")
	})
}

// A firewalled leader stays if the other nodes could not elect a leader without it.
func TestUnreachedLeaderStaysWithoutSuccessor(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		leader := c.WaitLeader()
		c.StopAbruptly((leader + 1) % 3)
		c.Net.Shield(c.Addrs[leader])
		changes := c.Node(leader).Subscribe(1000, skiff.KindNewLeader, skiff.KindNotReady)
		for range 10 {
			time.Sleep(10 * time.Second)
			c.Put(leader, "k")
		}
		changes.Close()
		for e := range changes.C {
			t.Errorf("unexpected event %s: %+v", e.Kind(), e)
		}
	})
}

// Before the first election, a firewall blocks incoming connections to one node. The other nodes can soon
// write, regardless of which node was elected first. They do not mistake the firewalled node for a
// member of another cluster.
func TestFirstStartWithUnreachedNode(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for round := range 8 {
		t.Run(fmt.Sprint(round), func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.Prepare(t, 3, nil)
				var warnings []*skiff.Subscription
				for i := range c.Nodes {
					n := c.NewNode(i)
					warnings = append(warnings, n.Subscribe(1000, skiff.KindWarning))
					require.NoError(t, n.Start(clustertest.Context(t)))
					c.Nodes[i] = n
				}
				c.StartUntilConfigured()
				c.Net.Shield(c.Addrs[0])

				time.Sleep(20 * time.Second)
				for _, n := range c.Nodes[1:] {
					ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
					if err := n.DB().WithContext(ctx).Put([]byte("k"), nil, nil); err != nil {
						t.Errorf("%s: %v", n.Address(), err)
					}
					cancel()
				}

				// A node names its cluster when it connects. Unless the firewalled node was the first
				// leader, it does not know the cluster's ID.
				c.StopAbruptly(0)
				c.Start(0)
				time.Sleep(2 * time.Minute)
				for i, s := range warnings {
					s.Close()
					for e := range s.C {
						t.Logf("node %d: %v", i, e.(skiff.Warning).Err)
						if strings.Contains(e.(skiff.Warning).Err.Error(), "two clusters") {
							t.Errorf("node %d: %v", i, e.(skiff.Warning).Err)
						}
					}
				}
			})
		})
	}
}

// A firewall blocks incoming connections to an initial member that returns empty. The other nodes
// emit exactly one warning about it.
func TestWarningOfMemberBehindFirewall(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 3, nil)
		c.BootstrapWithout(2)
		c.Net.Shield(c.Addrs[2])
		var warnings []*skiff.Subscription
		for i := range 2 {
			warnings = append(warnings, c.Node(i).Subscribe(1000, skiff.KindWarning))
		}

		c.Put(0, "k")
		c.Start(2)
		time.Sleep(20 * time.Second)

		said := ""
		for _, s := range warnings {
			s.Close()
			for e := range s.C {
				said += e.(skiff.Warning).Err.Error() + "\n"
			}
		}
		if want := "10.0.0.3 reaches this node, but cannot be reached at 10.0.0.3:9490"; strings.Count(said, want) != 1 ||
			strings.Contains(said, "two clusters") {
			t.Errorf("want one warning with %q, got\n%s", want, said)
		}
	})
}
