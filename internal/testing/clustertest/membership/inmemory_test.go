package membership_test

import (
	"slices"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// These tests mix in-memory members with members that have disks.

func withoutDisk(o *skiff.Options) { o.Dir, o.InMemory = "", true }

// joinOnStartup starts a node that joins through node 0, and returns its index once it is ready.
func joinOnStartup(c *clustertest.Cluster, inMemory bool) int {
	i := c.Add(func(o *skiff.Options) {
		o.Join = c.Addrs[:1]
		if inMemory {
			withoutDisk(o)
		}
	})
	c.WaitReady()
	return i
}

func TestRestartOfInMemoryNodeKeepsTheQuorum(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, policy := range map[string]skiff.Placement{"without a policy": {}, "with a policy": {Voters: 3}} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 1, func(o *skiff.Options) { o.Placement = policy })
				memory := joinOnStartup(c, true)
				time.Sleep(5 * time.Minute) // neither the policy nor a deferred promotion acts
				c.WantMembers([]int{0}, []int{memory})

				c.StopAbruptly(memory)
				c.Put(0, "while it is down")
				c.Start(memory)
				c.WaitReady()
				c.WantMembers([]int{0}, []int{memory})
			})
		})
	}
}

func TestOperatorPromotesInMemoryNode(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		memory := joinOnStartup(c, true)

		require.NoError(t, c.Node(0).Join(clustertest.Context(t), c.Addrs[memory]))
		c.WantMembers([]int{0, 1, 2, memory}, nil)
	})
}

// The rule holds under an in-memory leader too, and only while a voter has a disk.
func TestInMemoryLeaderKnowsOfVoterWithDisk(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 1, nil)
		c.Joiners[0] = withoutDisk
		c.Start(0)
		c.WaitReady()
		before := joinOnStartup(c, true)
		disk := joinOnStartup(c, false)
		time.Sleep(time.Second) // the leader asks new members at each heartbeat timeout
		beside := joinOnStartup(c, true)
		c.WantMembers([]int{0, before, disk}, []int{beside})

		require.NoError(t, c.Node(0).Leave(clustertest.Context(t), c.Addrs[disk]))
		c.StopAbruptly(disk)
		after := joinOnStartup(c, true)
		c.WantMembers([]int{0, before, after}, []int{beside})
	})
}

// The in-memory standby comes first in the policy's order, so the policy must not even choose it.
func TestPolicyReplacesVoterByStandbyWithDisk(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, func(o *skiff.Options) { o.Placement = skiff.Placement{Voters: 3} })
		memory := joinOnStartup(c, true)
		c.StopAbruptly(2)
		time.Sleep(5 * time.Minute)
		c.WantMembers([]int{0, 1, 2}, []int{memory})

		disk := joinOnStartup(c, false)
		time.Sleep(5 * time.Minute)
		c.WantMembers([]int{0, 1, disk}, []int{2, memory})

		peers, err := c.Node(0).Peers(t.Context())
		require.NoError(t, err)
		isStandby := func(p skiff.MemberStatus) bool { return p.Address == c.Addrs[memory] && p.Standby }
		if slices.ContainsFunc(peers, isStandby) {
			t.Error("Peers lists the in-memory member as a standby, although it is never promoted")
		}
	})
}

// An in-memory member keeps its stored role while Peers does not list it as a standby.
func TestInMemoryStandbyIsPromotedOnceNoVoterHasADisk(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, func(o *skiff.Options) { o.Placement = skiff.Placement{Voters: 3} })
		first, second, third := joinOnStartup(c, true), joinOnStartup(c, true), joinOnStartup(c, true)
		time.Sleep(5 * time.Minute)
		c.WantMembers([]int{0}, []int{first, second, third})

		// Under a policy, an operator cannot choose the voters.
		ctx := clustertest.Context(t)
		require.NoError(t, c.Node(0).DB().Cluster().SetPlacement(ctx, skiff.Placement{}))
		require.NoError(t, c.Node(0).Join(ctx, c.Addrs[first]))
		require.NoError(t, c.Node(first).Leave(ctx, c.Addrs[0]))
		c.StopAbruptly(0)
		c.WantMembers([]int{first}, []int{second, third})

		require.NoError(t, c.Node(first).DB().Cluster().SetPlacement(ctx, skiff.Placement{Voters: 3}))
		time.Sleep(5 * time.Minute)
		c.WantMembers([]int{first, second, third}, nil)
	})
}
