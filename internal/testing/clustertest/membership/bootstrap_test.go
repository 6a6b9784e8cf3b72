package membership_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// Three nodes that list each other bootstrap one cluster, in whatever order they start.
func TestFirstStartInAnyOrder(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, order := range [][]int{{0, 1, 2}, {0, 2, 1}, {1, 0, 2}, {1, 2, 0}, {2, 0, 1}, {2, 1, 0}} {
		t.Run(fmt.Sprint(order), func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.Prepare(t, 3, nil)
				for _, i := range order {
					c.Start(i)
				}
				c.WantOneCluster()
				c.WantEverywhere("k", c.Put(order[2], "k"))
			})
		})
	}

	t.Run("at once", func(t *testing.T) {
		clustertest.Bubble(t, func(t *testing.T) {
			c := clustertest.Prepare(t, 3, nil)
			var starts sync.WaitGroup
			for i := range c.Nodes {
				starts.Go(func() { c.Start(i) })
			}
			starts.Wait()
			c.WantOneCluster()
			c.WantEverywhere("k", c.Put(0, "k"))
		})
	})
}

// All nodes can use the same list of Peers, which includes the node itself.
func TestSameListOfPeersOnAllNodes(t *testing.T) {
	t.Parallel()
	for size := range 4 {
		clustertest.Bubble(t, func(t *testing.T) {
			c := clustertest.Prepare(t, size, nil)
			c.ChangeNode = func(i int, o *skiff.Options) {
				o.Peers = nil
				for j := range size {
					o.Peers = append(o.Peers, fmt.Sprintf("10.0.0.%d:9490", (i+j)%size+1)) // in any order
				}
			}
			c.StartAll()
			for i := range size {
				c.WantMembersOf(i, size)
			}
		})
	}
}

// A node without data whose Join lists only itself bootstraps no cluster, and returns an error. A
// node with data ignores the list.
func TestJoinListsOnlyTheNodeItself(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 1, nil)
		c.ChangeNode = func(_ int, o *skiff.Options) { o.Join = c.Addrs }
		clustertest.WantOptionError(t, c.NewNode(0).Start(clustertest.Context(t)), "Join")
		c.ChangeNode = nil
		c.Start(0)
		c.WaitReady()
		c.Stop(0)
		c.ChangeNode = func(_ int, o *skiff.Options) { o.Join = c.Addrs }
		c.Start(0)
		c.WaitReady()
	})
}

// The last node returns after the other nodes have truncated their logs, so it needs a snapshot
// transfer.
func TestFirstStartLongAfterTheOthers(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 3, clustertest.ManualSnapshots)
		c.BootstrapWithout(2)
		c.Snapshot(0, 1) // removes the initial configuration from the log
		for i := range 20 {
			c.Put(i%2, fmt.Sprint(i))
		}
		value := c.Put(1, "k")
		c.Truncate(0, 1)

		c.Start(2)
		c.WantOneCluster()
		c.WantEverywhere("k", value)
		c.WantEverywhere("k", c.Put(2, "k"))
		if c.Node(2).Stats().SnapshotIndex == 0 {
			t.Error("the state was not installed: the node has no snapshot, and took none itself")
		}
		c.WantSameState()
	})
}

// A node may be killed and restarted at any point of the bootstrap.
func TestRestartDuringBootstrap(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 3, nil)
		c.Start(0) // alone, it cannot bootstrap
		c.StopAbruptly(0)
		c.Start(1)
		c.StopAbruptly(1)

		c.Start(0)
		c.Start(1)
		c.Start(2) // the bootstrap begins, so the next kill interrupts it
		c.StopAbruptly(0)
		c.Start(0)
		c.WantOneCluster()
		value := c.Put(1, "k")
		c.StopAbruptly(0)
		c.StopAbruptly(1)
		c.StopAbruptly(2)

		c.Start(2)
		c.Start(1)
		c.Start(0)
		c.WantOneCluster()
		c.WantEverywhere("k", value)
	})
}

// Two nodes finish the bootstrap, one of them goes down, and the third returns without data. It must
// not vote until a majority of the other nodes is up, or a write could be lost.
func TestBootstrapWhileOneNodeIsDown(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 3, nil)
		c.BootstrapWithout(2)
		value := c.Put(0, "k")
		id := c.WantOneCluster()
		down := c.WaitLeader()
		c.StopAbruptly(down)
		c.Start(2)
		c.WantNoLeader()

		c.Start(down)
		if got := c.WantOneCluster(); got != id {
			t.Errorf("the cluster was %s and is %s", id, got)
		}
		c.WantEverywhere("k", value)
		c.StopAbruptly(down) // the third node now has a vote
		c.WantEverywhere("k", c.Put(2, "k"))
	})
}

// Nodes with different lists of Peers bootstrap no cluster, and report the reason.
func TestPeersDisagree(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 3, nil)
		c.ChangeNode = func(i int, o *skiff.Options) {
			if i == 0 {
				o.Peers = c.Addrs[1:2] // the others list three
			}
		}

		c.Start(0)
		c.Start(1)
		for i := range 2 {
			err := c.WaitProblem(i)
			if !errors.Is(err, skiff.ErrPeersDisagree) {
				t.Errorf("node %d: %v, want ErrPeersDisagree", i, err)
			}
			if s := c.Node(i).Stats(); s.ClusterID != "" || len(s.Peers) != 0 || s.Leader != "" {
				t.Errorf("node %d is in a cluster: %+v", i, s)
			}
		}

		// After the list was corrected, they bootstrap the cluster.
		c.StopAbruptly(0)
		c.ChangeNode = nil
		c.Start(0)
		c.Start(2)
		c.WantOneCluster()
		c.WantEverywhere("k", c.Put(0, "k"))
	})
}

// A node does not become a member of an existing cluster by listing that cluster's members in
// Peers.
func TestNotMember(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 4, nil)
		c.ChangeNode = func(i int, o *skiff.Options) {
			if i < 3 {
				o.Peers = slices.DeleteFunc(slices.Clone(c.Addrs[:3]), func(a string) bool { return a == c.Addrs[i] })
			}
		}
		for i := range 3 {
			c.Start(i)
		}
		id := c.WantOneCluster()
		value := c.Put(0, "k")

		c.Start(3)
		if err := c.WaitProblem(3); !errors.Is(err, skiff.ErrNotMember) {
			t.Errorf("got %v, want ErrNotMember", err)
		}
		if s := c.Node(3).Stats(); s.ClusterID != "" || len(s.Peers) != 0 {
			t.Errorf("the stranger is in a cluster: %+v", s)
		}
		c.StopAbruptly(3)
		if got := c.WantOneCluster(); got != id {
			t.Errorf("the cluster was %s and is %s", id, got)
		}
		if peers := c.Node(0).Stats().Peers; len(peers) != 3 {
			t.Errorf("the members are now %v, want 3", peers)
		}
		c.WantEverywhere("k", value)
	})
}

// After the first start the membership is in the Raft log, and Options.Peers is ignored.
func TestStoredMembershipOverridesPeers(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		id := c.WantOneCluster()
		value := c.Put(0, "k")
		for i := range c.Nodes {
			c.Stop(i)
		}
		c.ChangeNode = func(i int, o *skiff.Options) {
			switch i {
			case 0:
				o.Peers = nil // would bootstrap a single-node cluster on a first start
			case 1:
				o.Peers = []string{"/ip4/10.9.9.9/tcp/9490"}
			}
		}
		for i := range c.Nodes {
			c.Start(i)
		}
		if got := c.WantOneCluster(); got != id {
			t.Errorf("the cluster was %s and is %s", id, got)
		}
		for i := range c.Nodes {
			if peers := c.Node(i).Stats().Peers; len(peers) != 3 {
				t.Errorf("node %d: the members are %v, want 3", i, peers)
			}
		}
		c.WantEverywhere("k", value)
	})
}

// A single-node cluster does not grow when it is restarted with Peers.
func TestClusterOfOneIgnoresLaterPeers(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 2, nil)
		c.ChangeNode = func(_ int, o *skiff.Options) { o.Peers = nil }
		c.Start(0)
		id := c.WantOneCluster()
		value := c.Put(0, "k")
		c.StopAbruptly(0)

		c.ChangeNode = nil
		c.Start(0)
		if got := c.WantOneCluster(); got != id {
			t.Errorf("the cluster was %s and is %s", id, got)
		}
		c.WantEverywhere("k", value)
		c.Start(1)
		if err := c.WaitProblem(1); !errors.Is(err, skiff.ErrNotMember) {
			t.Errorf("node 1: %v, want ErrNotMember", err)
		}
	})
}

// Two clusters use the same addresses on separate networks. A node of one cluster then starts on
// the other cluster's network, at the address of a member there. No node mistakes it for that
// member.
func TestNodeOfAnotherCluster(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		ours := clustertest.New(t, 3, nil)
		theirs := clustertest.New(t, 3, nil)
		id := ours.WantOneCluster()
		if theirs.WantOneCluster() == id {
			t.Fatal("two clusters have one id")
		}
		value := ours.Put(0, "k")
		stray := theirs.Put(2, "k")
		theirs.WantEverywhere("k", stray)
		lost := ours.Follower()
		ours.StopAbruptly(lost)
		for i := range theirs.Nodes {
			theirs.Stop(i)
		}

		theirs.Net = ours.Net
		n := theirs.Start(lost)
		ctx, cancel := context.WithTimeout(context.Background(), 3*theirs.Options.HeartbeatTimeout)
		defer cancel()
		if err := n.WaitReady(ctx); !errors.Is(err, skiff.ErrNoLeader) {
			t.Errorf("the stray node: %v, want ErrNoLeader", err)
		}
		for i := range 10 { // the stray node must not receive these writes
			ours.Put(ours.WaitLeader(), fmt.Sprint(i))
		}
		if v, err := n.DB().WithConsistency(skiff.StaleReads).Get([]byte("k"), nil); err != nil || string(v) != stray {
			t.Errorf("the stray node has %q, %v, want its own %q", v, err, stray)
		}
		if v, err := n.DB().WithConsistency(skiff.StaleReads).Get([]byte("0"), nil); err != leveldb.ErrNotFound {
			t.Errorf("the stray node has taken over what is not its own: %q, %v", v, err)
		}
		theirs.StopAbruptly(lost)

		ours.Start(lost)
		if got := ours.WantOneCluster(); got != id {
			t.Errorf("the cluster was %s and is %s", id, got)
		}
		ours.WantEverywhere("k", value)
		ours.WantSameState()
	})
}

// A client of one cluster does not connect to a different cluster at the same addresses.
func TestClientStaysWithItsCluster(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		ours := clustertest.New(t, 1, nil)
		theirs := clustertest.New(t, 1, nil)
		value := ours.Put(0, "k")
		theirs.Put(0, "k")

		db := clustertest.Dial(ours)
		defer db.Close()
		if v, err := db.Get([]byte("k"), nil); err != nil || string(v) != value {
			t.Fatalf("got %q, %v, want %q", v, err, value)
		}

		ours.StopAbruptly(0)
		theirs.Stop(0)
		theirs.Net = ours.Net
		theirs.Start(0)
		theirs.WaitReady()

		ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
		defer cancel()
		if v, err := db.WithContext(ctx).Get([]byte("k"), nil); !errors.Is(err, skiff.ErrPeerRefused) {
			t.Errorf("through a node of another cluster: %q, %v, want ErrPeerRefused", v, err)
		}
		if err := db.WithContext(ctx).Put([]byte("k"), nil, nil); !errors.Is(err, skiff.ErrNotApplied) {
			t.Errorf("through a node of another cluster: %v, want ErrNotApplied", err)
		}
	})
}

// An initial member is partitioned after it has written the configuration, but before it learns the
// cluster ID. During the partition a new node joins and becomes the leader. The initial member must
// become ready after the partition heals, although that leader is not among its initial members.
func TestLateInitialMember(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for round := range 3 { // not every round hits the window
		t.Run(fmt.Sprint(round), func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.Prepare(t, 3, nil)
				for i := range 3 {
					c.Start(i)
				}

				for len(c.Node(0).Stats().Peers) == 0 || len(c.Node(1).Stats().Peers) == 0 {
					time.Sleep(time.Millisecond)
				}
				if id := c.Node(0).Stats().ClusterID; id != "" {
					t.Fatal("too late")
				}

				c.Isolate(0)
				require.NoError(t, c.Node(1).WaitReady(clustertest.Context(t)))
				c.Add(func(o *skiff.Options) { o.Join = c.Addrs[1:3] })
				require.NoError(t, c.Node(3).WaitReady(clustertest.Context(t)))
				c.Join(1, 3) // it is not promoted automatically while node 0 is unreachable
				for c.Node(1).TransferLeadership(clustertest.Context(t), c.Addrs[3]) != nil {
					time.Sleep(time.Second)
				}

				c.Net.Heal()
				ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				if err := c.Node(0).WaitReady(ctx); err != nil {
					t.Errorf("after an hour: %v; the leader is %s", err, c.Node(1).Leader())
				}
			})
		})
	}
}
