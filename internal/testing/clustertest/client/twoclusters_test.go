package client_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/discover"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// bootstrapWithoutVolume bootstraps a cluster in which node 0 has another directory, and stops node 0.
func bootstrapWithoutVolume(c *clustertest.Cluster) {
	c.ChangeNode = func(i int, o *skiff.Options) {
		if i == 0 {
			o.Dir += "-unmounted"
		}
	}
	c.StartAll()
	c.Stop(0)
	c.ChangeNode = nil
}

// An operator tries to grow a single-node cluster by giving three nodes each other as Peers. The
// first node starts once without its volume, and they bootstrap a cluster. With its data, the node
// must refuse to start as a second cluster.
func TestNodeWithDataRefusesSecondCluster(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 3, nil)
		c.ChangeNode = func(_ int, o *skiff.Options) { o.Peers = nil }
		c.Start(0)
		c.WaitReady()
		value := c.Put(0, "k")
		c.Stop(0)

		bootstrapWithoutVolume(c)
		n := c.NewNode(0)
		err := n.Start(clustertest.Context(t))
		c.Nodes[0] = n
		if !errors.Is(err, skiff.ErrPeersDisagree) {
			t.Fatalf("start beside another cluster: %v, want ErrPeersDisagree", err)
		}
		for _, want := range []string{"has data", "--join " + c.Addrs[0]} {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%q is not in the error: %v", want, err)
			}
		}

		// Follow the advice in the error.
		for _, i := range []int{1, 2} {
			c.Stop(i)
			c.Wipe(i)
			c.Joiners[i] = func(o *skiff.Options) { o.Join = c.AddrsOf(0) }
		}
		c.StartAll()
		c.WantEverywhere("k", value)
	})
}

// An outdated Peers list does not prevent a start, because nodes in the list may have been removed.
func TestRestartWithOutdatedPeers(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		value := c.Put(0, "k")
		for _, i := range []int{1, 2} {
			require.NoError(t, c.Node(0).Leave(clustertest.Context(t), c.Addrs[i]))
			c.Stop(i)
		}
		c.Stop(0)
		c.Start(0)
		c.WaitReady()
		c.WantEverywhere("k", value)
	})
}

// Two clusters list the same node in their Peers. The node joins the cluster that its own options
// name, regardless of which cluster contacts it first.
func TestJoinGivenCluster(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, how := range []string{"peers", "join"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.Prepare(t, 5, nil)
				mine, other := []int{0, 1}, []int{2, 3}
				c.ChangeNode = func(i int, o *skiff.Options) {
					switch {
					case i < 2:
						o.Peers = c.AddrsOf(1-i, 4)
					case i < 4:
						o.Peers = c.AddrsOf(5-i, 4)
					case how == "join":
						o.Peers, o.Join = nil, c.AddrsOf(mine...)
					default:
						o.Peers = c.AddrsOf(mine...)
					}
				}

				// Each cluster needs node 4 once.
				options := c.ChangeNode
				for _, pair := range [][]int{mine, other} {
					c.ChangeNode = func(_ int, o *skiff.Options) { o.Peers = c.AddrsOf(pair[0], pair[1], 4) }
					for _, i := range []int{pair[0], pair[1], 4} {
						c.Start(i)
					}
					c.WaitReady()
					for _, i := range []int{pair[0], pair[1], 4} {
						c.Stop(i)
					}
					c.Wipe(4)
				}
				c.ChangeNode = options
				for i := range 4 {
					c.Start(i)
				}
				c.WaitReady()

				for round := range 20 {
					value := c.Put(mine[0], fmt.Sprint(round))
					c.Start(4)
					require.NoError(t, c.Node(4).WaitReady(clustertest.Context(t)))
					if got, err := c.Node(4).DB().Get([]byte(fmt.Sprint(round)), nil); err != nil || string(got) != value {
						t.Fatalf("round %d: got %q, %v, want %q; it is in the cluster of %v",
							round, got, err, value, c.Node(4).Stats().Peers)
					}

					c.StopAbruptly(4)
					c.Wipe(4)
					mine, other = other, mine
				}
			})
		})
	}
}

// Another cluster lists a node's address as a member. An empty node refuses to bootstrap. A member of
// a larger cluster emits a Warning when that cluster connects, and both clusters keep running.
func TestAddressInTwoClusters(t *testing.T) {
	t.Parallel()
	told := func(t *testing.T, n *skiff.Node, events *skiff.Subscription) {
		t.Helper()
		if e := clustertest.NextOf[skiff.Warning](t, events); !errors.Is(e.Err, skiff.ErrPeersDisagree) ||
			!strings.Contains(e.Err.Error(), "two clusters") {
			t.Errorf("warning: got %v, want ErrPeersDisagree with 'two clusters'", e.Err)
		}
		if n.Err() != nil {
			t.Errorf("the node has stopped: %v", n.Err())
		}
	}

	t.Run("without peers by mistake", func(t *testing.T) {
		t.Parallel()
		clustertest.Bubble(t, func(t *testing.T) {
			c := clustertest.New(t, 3, nil)
			c.Stop(0)
			c.Wipe(0)
			c.ChangeNode = func(_ int, o *skiff.Options) { o.Peers = nil }
			c.Start(0)
			if err := c.WaitProblem(0); !errors.Is(err, skiff.ErrPeersDisagree) {
				t.Errorf("got %v, want ErrPeersDisagree", err)
			}
		})
	})

	t.Run("a majority was emptied", func(t *testing.T) {
		t.Parallel()
		clustertest.Bubble(t, func(t *testing.T) {
			c := clustertest.New(t, 3, nil)
			for i := range 3 {
				c.Stop(i)
			}

			c.Wipe(1)
			c.Wipe(2)
			bootstrapWithoutVolume(c)

			n := c.Start(0)
			told(t, n, n.Subscribe(10, skiff.KindWarning))
		})
	})
}

// A node that already belongs to a cluster cannot be added to another cluster. Starting it with
// Join fails, instead of appearing to wait.
func TestNodeWithDataDoesNotJoinAnotherCluster(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 2, nil)
		c.ChangeNode = func(_ int, o *skiff.Options) { o.Peers = nil }
		c.Start(0)
		c.Start(1)
		c.WaitReady()
		value := c.Put(0, "k")
		err := c.Node(0).Join(clustertest.Context(t), c.Addrs[1])
		if !errors.Is(err, skiff.ErrPeerRefused) || !strings.Contains(err.Error(), "move its directory away") {
			t.Errorf("join of a node with data: %v, want ErrPeerRefused, and what to do", err)
		}
		c.Stop(1)

		c.ChangeNode = func(i int, o *skiff.Options) { o.Peers, o.Join = nil, c.AddrsOf(1-i) }
		n := c.NewNode(1)
		if err := n.Start(clustertest.Context(t)); !errors.Is(err, skiff.ErrPeersDisagree) ||
			!strings.Contains(err.Error(), "move this directory away") {
			t.Fatalf("start with data and Join: %v, want ErrPeersDisagree, and what to do", err)
		}

		c.Stop(0)
		c.Start(0) // no reachable node is in another cluster
		c.Wipe(1)
		c.Start(1)
		c.WaitReady()
		c.WantEverywhere("k", value)
	})
}

// A node whose Peers are in two clusters joins neither, and reports that.
func TestPeersOfTwoClusters(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 3, nil)
		c.ChangeNode = func(i int, o *skiff.Options) {
			o.Peers = nil
			if i == 2 {
				o.Join = c.AddrsOf(0, 1)
			}
		}

		for i := range 2 {
			c.Start(i)
		}
		c.WaitReady()

		c.Start(2)
		if err := c.WaitProblem(2); !errors.Is(err, skiff.ErrPeersDisagree) {
			t.Errorf("got %v, want ErrPeersDisagree", err)
		}
		for i := range 2 {
			if peers := c.Node(i).Stats().Peers; len(peers) != 1 {
				t.Errorf("cluster %d has members %v, want exactly 1", i, peers)
			}
		}
	})
}

// recoveredCluster returns three stopped nodes, on each of which Recover was run. It also returns
// the value of a write that all three contain.
func recoveredCluster(t *testing.T) (c *clustertest.Cluster, value string) {
	c = clustertest.New(t, 3, nil)
	value = c.Put(0, "k")
	c.WantEverywhere("k", value)
	for i := range 3 {
		c.Stop(i)
	}
	for i := range 3 {
		c.Recover(i)
	}
	return c, value
}

// An operator has recovered all three directories, and starts all nodes at once. The result is
// three single-node clusters. No node accepts writes until the other two are gone.
func TestRecoveredNodesStartTogether(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, value := recoveredCluster(t)

		var starts sync.WaitGroup
		for i := range 3 {
			starts.Go(func() { c.Start(i) })
		}
		starts.Wait()

		for i := range 3 {
			err := c.WaitProblem(i)
			for _, want := range []string{"recover", "move their directories away", "--join " + c.Addrs[i]} {
				if !errors.Is(err, skiff.ErrPeersDisagree) || !strings.Contains(err.Error(), want) {
					t.Errorf("node %d: %v, want ErrPeersDisagree with %q", i, err, want)
				}
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			if err := c.Node(i).DB().WithContext(ctx).Put([]byte("k"), nil, nil); err == nil {
				t.Errorf("node %d accepts writes, want an error", i)
			}
			cancel()
		}

		c.KeepOnly(1)
		c.WantEverywhere("k", value)
	})
}

// Three recovered nodes start in sequence. The first node becomes the cluster, and the other two
// accept no writes.
func TestRecoveredNodesStartInSequence(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, value := recoveredCluster(t)
		c.Start(0)
		require.NoError(t, c.Node(0).WaitReady(clustertest.Context(t)))
		for i := 1; i < 3; i++ {
			c.Start(i)
			if err := c.WaitProblem(i); !errors.Is(err, skiff.ErrPeersDisagree) || !strings.Contains(err.Error(), "skiff check") {
				t.Errorf("start node %d: %v, want ErrPeersDisagree, and what to do", i, err)
			}
		}
		after := c.Put(0, "after")
		c.KeepOnly(0)
		c.WantEverywhere("k", value)
		c.WantEverywhere("after", after)
	})
}

// Two recovered nodes are configured to join each other, and start at once. At most one accepts
// writes.
func TestRecoveredNodesJoinEachOther(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, _ := recoveredCluster(t)
		c.ChangeNode = func(i int, o *skiff.Options) { o.Peers, o.Join = nil, c.AddrsOf(1-i) }

		nodes, errs := []*skiff.Node{c.NewNode(0), c.NewNode(1)}, make([]error, 2)
		var starts sync.WaitGroup
		for i, n := range nodes {
			starts.Go(func() { errs[i] = n.Start(clustertest.Context(t)) })
		}
		starts.Wait()
		time.Sleep(10 * time.Second)

		refused := 0
		for i, n := range nodes {
			c.Nodes[i] = n
			err := errs[i]
			if err == nil {
				err = n.WaitReady(clustertest.Context(t))
			}
			if errors.Is(err, skiff.ErrPeersDisagree) {
				refused++
			} else if err != nil {
				t.Error(err)
			}
		}

		if refused == 0 {
			t.Error("split brain: no node refused to form a second cluster")
		}
	})
}

// Two recovered nodes start while they are partitioned. After the partition heals, both emit a
// warning.
func TestRecoveredNodesMeetLater(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, _ := recoveredCluster(t)
		c.Net.Partition(c.Addrs[:2], c.Addrs[:1], c.Addrs[1:2])
		for i := range 2 {
			n := c.Start(i)
			require.NoError(t, n.WaitReady(clustertest.Context(t)))
		}
		events := []*skiff.Subscription{c.Node(0).Subscribe(10, skiff.KindWarning), c.Node(1).Subscribe(10, skiff.KindWarning)}
		c.Net.Heal()
		time.Sleep(time.Minute)
		for i, e := range events {
			if e := clustertest.NextOf[skiff.Warning](t, e); !errors.Is(e.Err, skiff.ErrPeersDisagree) ||
				!strings.Contains(e.Err.Error(), "two clusters") {
				t.Errorf("node %d warns: got %v, want ErrPeersDisagree with 'two clusters'", i, e.Err)
			}
		}
	})
}

// The recovered node that has accepted writes remains the cluster. The other nodes do not take over
// while it is down, even if they restart too.
func TestRecoveredNodeRestarts(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, _ := recoveredCluster(t)
		c.Start(0)
		require.NoError(t, c.Node(0).WaitReady(clustertest.Context(t)))
		c.Start(1)

		refuses := func() {
			t.Helper()
			if err := c.WaitProblem(1); !errors.Is(err, skiff.ErrPeersDisagree) {
				t.Errorf("node 1: %v, want ErrPeersDisagree", err)
			}
		}

		refuses()
		after := c.Put(0, "after")

		c.Stop(0)
		time.Sleep(time.Minute)
		refuses()

		c.Stop(1)
		c.Start(1)
		time.Sleep(time.Minute)
		refuses()

		c.Start(0)
		if err := c.Node(0).WaitReady(clustertest.Context(t)); err != nil {
			t.Errorf("the cluster is gone: %v", err)
		}
		refuses()

		c.KeepOnly(0)
		c.WantEverywhere("after", after)
	})
}

// If the recovered node that accepted writes is permanently lost, an operator can continue with
// another node, as that node's error advises.
func TestRecoveredNodeIsLost(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, _ := recoveredCluster(t)
		c.Start(0)
		require.NoError(t, c.Node(0).WaitReady(clustertest.Context(t)))
		c.Start(1)
		_ = c.WaitProblem(1)

		c.StopAbruptly(0)
		if err := c.WaitProblem(1); !strings.Contains(err.Error(),
			"permanently lost, or separate clusters on purpose, start this node without Peers") {
			t.Errorf("the error lacks the advice: %v", err)
		}

		peers := c.ChangeNode
		// The node starts first without Peers, then with Peers again.
		for _, change := range []func(int, *skiff.Options){func(_ int, o *skiff.Options) { o.Peers = nil }, peers} {
			c.Stop(1)
			c.ChangeNode = change
			c.Start(1)
			if err := c.Node(1).WaitReady(clustertest.Context(t)); err != nil {
				t.Error(err)
			}
		}
	})
}

// A recovered node refuses to serve if it finds another recovered node whose cluster has since
// grown.
func TestRecoveredNodeFindsGrownCluster(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, _ := recoveredCluster(t)
		c.Start(1)
		c.Wipe(2)
		c.Joiners[2] = func(o *skiff.Options) { o.Join = c.AddrsOf(1) }
		c.Start(2)
		require.NoError(t, c.Node(2).WaitReady(clustertest.Context(t)))
		c.Start(0)
		if err := c.WaitProblem(0); !errors.Is(err, skiff.ErrPeersDisagree) {
			t.Errorf("node 0: %v, want ErrPeersDisagree", err)
		}
	})
}

// Of the recovered nodes that find each other through discovery, at most one accepts writes.
func TestRecoveredNodesDiscoverEachOther(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, _ := recoveredCluster(t)
		registry := discover.Func(func(context.Context) ([]string, error) { return c.Addrs, nil })
		c.ChangeNode = func(_ int, o *skiff.Options) { o.Peers, o.Discover, o.Expect = nil, registry, 3 }
		for i := range 3 {
			c.Start(i)
		}
		ready := 0
		for i := range 3 {
			if err := c.Node(i).WaitReady(clustertest.Context(t)); err == nil {
				ready++
			} else if !errors.Is(err, skiff.ErrPeersDisagree) {
				t.Errorf("node %d: %v, want ErrPeersDisagree", i, err)
			}
		}
		if ready > 1 {
			t.Errorf("split brain: %d nodes accept writes, want at most 1", ready)
		}
	})
}
