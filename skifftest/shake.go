package skifftest

import (
	"context"
	"slices"
	"time"

	"github.com/skiffdb/skiff/internal/testing/nemesis"
)

// Shake injects random faults for the duration d, one at a time and combined: nodes crash, pause,
// lose their disks and restart, links are cut or degraded, disks are full or fail, members are
// added and removed, and leadership is transferred. The faults depend on the seed. Shake logs each
// fault, its duration in heartbeat timeouts (100 ms each), and the nodes with their roles.
// Acknowledged writes are safe throughout. A fault lasts about a second, so with the default timeouts
// no call of a client fails; see [Cluster.Outages] for that.
//
// Shake first heals cut links, and starts the nodes that are down or paused. Its network faults
// also undo SetLink and SetLinks. It completes the fault in progress after d, and returns when all
// nodes are up and have recovered. The test fails if a node does not recover; see [Cluster] for the
// timeout.
//
// Disks are lost only in clusters of three or more voters. Such a cluster may have different members
// afterwards; see [Cluster.Members]. It keeps its oldest member, and its number of voters.
// With [skiff.Options.LeaveOnStop], no disk is rolled back.
//
// Run the code under test in other goroutines during Shake. The DB of a node is not available while
// that node is down; see [Cluster.DB].
//
// Shake supports only clusters from [New], not from [NewGroups].
func (c *Cluster) Shake(d time.Duration) {
	c.t.Helper()
	c.prepareRandomFaults("Shake")

	ctx, cancel := context.WithTimeout(context.Background(), d)
	defer cancel()
	// The nemesis injects the faults, in a random schedule of all kinds that this cluster supports.
	s := nemesisSystem{c}
	n := nemesis.Nemesis{System: s, Unit: heartbeatTimeout, Log: c.t.Logf, Wrong: c.t.Errorf}
	n.Run(ctx, nemesis.NewSchedule(c.nextShakeSeed(), nemesis.Possible(votersOnly{s}, nemesis.All())))
	c.t.Logf("injected faults and recovery times:\n%s", n.Report())
}

// prepareRandomFaults heals cut links, and starts the nodes that are down or paused.
func (c *Cluster) prepareRandomFaults(method string) {
	c.t.Helper()
	if c.sharedNetworks != nil {
		c.t.Fatalf("%s is for a cluster that New has started; inject faults into groups one by one, with Kill or Partition for example", method)
	}

	c.Partition(c.Members()) // one group: heals the cuts, and keeps the quality of the links
	for _, i := range c.Members() {
		c.Resume(i)
		c.Restart(i)
	}
	c.awaitRejoins()
}

// awaitRejoins settles the members that were wiped or have left. Until they vote again, the cluster
// tolerates fewer faults than its size suggests.
func (c *Cluster) awaitRejoins() {
	c.t.Helper()
	for _, i := range c.Members() {
		if c.mustMember(i).mustRejoin() {
			c.Settle(i)
		}
	}
}

// nextShakeSeed returns the seed of a schedule. Only the first one comes from rnd, because Add also
// draws from rnd, and the speed of the machine decides how many members a Shake adds.
func (c *Cluster) nextShakeSeed() uint64 {
	if c.shakeSeed == 0 {
		c.shakeSeed = c.rnd.Uint64()
	} else {
		c.shakeSeed++
	}
	return c.shakeSeed
}

// nemesisSystem adapts a Cluster to nemesis.System.
type nemesisSystem struct{ *Cluster }

func (s nemesisSystem) Degrade(l nemesis.Link) { s.SetLinks(Link(l)) }

func (s nemesisSystem) LeavesOnStop() bool {
	return slices.ContainsFunc(s.Members(), func(i int) bool { return s.options(i).LeaveOnStop })
}

// Remove completes the replacement of member i by the newest member. It removes the newest member
// instead in two cases:
//   - i is the oldest member. An idle client does not learn of new members, so it needs one that it
//     has always known.
//   - The options have made only one of the two a read replica.
func (s nemesisSystem) Remove(i int) {
	s.awaitRejoins()

	members := s.Members()
	oldest, newest := members[0], members[len(members)-1]
	if i == oldest || s.mustMember(i).nonvoter != s.mustMember(newest).nonvoter {
		s.t.Logf("node %d stays, and node %d is removed instead", i, newest)
		i = newest
	}
	s.Cluster.Remove(i)
}

// votersOnly is a system whose read replicas do not count as members.
type votersOnly struct{ nemesisSystem }

func (s votersOnly) Members() []int {
	return slices.DeleteFunc(s.Cluster.Members(), func(i int) bool { return s.mustMember(i).nonvoter })
}
