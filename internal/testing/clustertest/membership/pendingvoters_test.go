package membership_test

import (
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// container starts a node like an ephemeral container: with a new address, an empty disk, and Join.
func container(c *clustertest.Cluster) (i int) {
	c.T.Helper()
	i = c.Add(func(o *skiff.Options) { o.Join = c.Addrs[:c.Founders] })
	require.NoError(c.T, c.Node(i).WaitReady(clustertest.Context(c.T)))
	return i
}

// Containers repeatedly join and die. Promotions stop before the dead voters would cost the three
// healthy members their quorum. A pending voter is promoted once a dead voter has been removed.
func TestDeadContainersDoNotTakeTheQuorum(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		for range 4 {
			c.StopAbruptly(container(c))
			clustertest.MustPut(t, c.Node(0).DB(), "k", "v")
		}

		warnings := c.Node(c.WaitLeader()).Subscribe(100, skiff.KindWarning)
		defer warnings.Close()
		last := container(c)
		c.WantMembers([]int{0, 1, 2, 3, 4}, []int{5, 6, last})
		remove := "skiff leave " + address.Short(c.Addrs[3])
		for !strings.Contains(clustertest.NextOf[skiff.Warning](t, warnings).Err.Error(), remove) {
		}

		peers, err := c.Node(1).Peers(t.Context())
		require.NoError(t, err)
		if len(peers) != len(c.Addrs) {
			t.Errorf("got %d peers, want %d", len(peers), len(c.Addrs))
		}
		for _, p := range peers {
			if waits := p.Address == c.Addrs[last]; strings.Contains(p.VotePending, remove) != waits {
				t.Errorf("%s: got VotePending = %q, want %q in it: %v", p.Address, p.VotePending, remove, waits)
			}
		}

		c.Leave(0, 3)
		c.WantMembers([]int{0, 1, 2, 4, last}, []int{5, 6})
	})
}

// waitingContainer returns a cluster of three initial members and one pending voter, which is not
// promoted because node 2 is down.
func waitingContainer(t *testing.T, change func(*skiff.Options)) (c *clustertest.Cluster, i int) {
	c = clustertest.New(t, 3, change)
	c.StopAbruptly(2)
	i = container(c)
	c.WantMembers([]int{0, 1, 2}, []int{i})
	return c, i
}

func TestPendingVoterIsPromotedWhenAllRespond(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, i := waitingContainer(t, nil)
		promotions := c.Node(0).Subscribe(10, skiff.KindPromoted)
		defer promotions.Close()
		c.Start(2)
		if p := clustertest.NextOf[skiff.Promoted](t, promotions); p.Peer != c.Addrs[i] {
			t.Errorf("%s was promoted, want %s", p.Peer, c.Addrs[i])
		}
	})
}

// While one member is down, a healthy member can still be removed: the pending voter is promoted to
// replace it.
func TestPendingVoterReplacesAMember(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, leaves := range []string{"the leader", "the follower"} {
		t.Run(leaves, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c, i := waitingContainer(t, nil)
				gone := c.WaitLeader()
				if leaves == "the follower" {
					gone = 1 - gone
				}
				c.Leave(i, gone)
				c.WantRemoved(gone)
				c.StopAbruptly(gone)
				c.WantMembers([]int{1 - gone, 2, i}, nil)
			})
		})
	}
}

// With ReadyVoters = 3, a pending voter counts, so the cluster becomes ready while one member is
// down.
func TestPendingVoterCountsForReadyVoters(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, i := waitingContainer(t, func(o *skiff.Options) { o.ReadyVoters = 3 })
		for _, node := range []int{0, 1, i} {
			require.NoError(t, c.Node(node).WaitReady(clustertest.Context(t)))
		}
	})
}
