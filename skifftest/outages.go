package skifftest

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"
)

const (
	// usualSync is the duration of a sync during Outages. On a fake clock, calls would otherwise take
	// no time, and rarely overlap.
	usualSync = heartbeatTimeout / 5
	// slowSync is its duration just before an outage. The goroutines of a busy service then spend
	// most of their time in writes, so the outage interrupts them there.
	slowSync = 3 * heartbeatTimeout

	// outageMargin extends an outage, because a new leader restarts the TTLs of all leases.
	outageMargin = 2 * time.Second
	// timeAfterOutage lets the code under test deal with its errors on a healthy cluster.
	timeAfterOutage = 3 * time.Second
)

// aimedOutages is how often Outages cuts off the member that serves the writes. One outage can miss
// a bug, for example if it interrupts the last write that a lock's holder makes.
const aimedOutages = 3

// Outages makes the calls of the code under test fail, and its leases and locks expire. The faults of
// [Cluster.Shake] are too short for that. Pass the longest timeout or TTL of that code as d, and run
// it in other goroutines meanwhile.
//
// Each outage is a partition that lasts a little longer than d. It begins while a write is being
// committed, if one arrives within d. That write is usually applied, but its caller gets
// [skiff.ErrUnknownOutcome]. There are these outages:
//   - At least three times, all clients are cut off; see [Cluster.Transport]. With three or more
//     voters, one member is cut off too: first those that serve writes, then each other one.
//   - Finally all hosts are cut off from each other, so the cluster has no quorum.
//
// Three nodes take up to six outages, so use a [testing/synctest] bubble. No node stops, so the
// handles from [Cluster.DB] keep working. Outages begins and ends like Shake, and also undoes
// SlowDisk. It supports only clusters from [New].
func (c *Cluster) Outages(d time.Duration) {
	c.t.Helper()
	c.prepareRandomFaults("Outages")
	defer c.slowDisks(0)
	rnd := rand.New(rand.NewPCG(c.nextShakeSeed(), 0))

	var uncut []int // members that are still to be cut off
	quorumSurvives := len(votersOnly{nemesisSystem{c}}.Members()) >= 3
	if quorumSurvives { // without a quorum, no lease expires
		uncut = c.Members()
	}

	for round := 0; round < aimedOutages || len(uncut) > 0; round++ {
		member, served := c.awaitWrite(d, rnd, round%2 == 0)
		if len(uncut) > 0 && (round >= aimedOutages || !served) {
			member = uncut[0]
		}
		uncut = without(uncut, member)

		if quorumSurvives {
			c.cutOff(d, member)
		} else {
			c.cutOff(d)
		}
	}

	c.awaitWrite(d, rnd, false /* first */)
	c.cutOff(d, c.Members()...)
}

// awaitWrite slows the disks, and waits up to d until the leader is committing a write. Of a service's
// consecutive writes, that is the first one if first is set, and otherwise a random one. awaitWrite
// returns the member that has served the most writes meanwhile, and whether it has served any.
func (c *Cluster) awaitWrite(d time.Duration, rnd *rand.Rand, first bool) (busiest int, served bool) {
	members := c.Members()
	before := map[int]uint64{}
	for _, i := range members {
		before[i] = c.Node(i).Stats().Writes.OK
	}

	c.slowDisks(slowSync)
	time.Sleep(3*slowSync + time.Duration(rnd.Int64N(int64(4*slowSync))))
	if first {
		await(5*slowSync, func() bool { return !c.isCommitting() })
	}
	await(d, c.isCommitting)

	writes := func(i int) uint64 { return c.Node(i).Stats().Writes.OK - before[i] }
	busiest = slices.MaxFunc(members, func(i, j int) int { return cmp.Compare(writes(i), writes(j)) })
	return busiest, writes(busiest) > 0
}

// isCommitting reports whether the leader is waiting for its slow disk.
func (c *Cluster) isCommitting() bool {
	leader := c.members.get(c.Leader())
	return leader != nil && leader.disk.IsSyncing()
}

// await waits up to d until a condition holds.
func await(d time.Duration, condition func() bool) {
	for deadline := time.Now().Add(d); !condition() && time.Now().Before(deadline); {
		time.Sleep(slowSync / 10)
	}
}

// cutOff cuts all links of all clients and of some members, for a little longer than d. It then waits
// for the recovery.
func (c *Cluster) cutOff(d time.Duration, members ...int) {
	c.t.Helper()
	c.t.Logf("an outage of the clients and the nodes %v; leader %d, committing: %t", members, c.Leader(), c.isCommitting())
	var connected []string
	for _, i := range without(c.Members(), members...) {
		connected = append(connected, machineAddress(i))
	}
	c.net.Partition(c.net.Hosts(), connected)
	c.slowDisks(usualSync)
	time.Sleep(d + outageMargin)

	c.net.Partition(nil) // heals the cuts, and keeps the quality of the links
	for _, i := range c.Members() {
		c.Settle(i)
	}
	time.Sleep(timeAfterOutage)
}

func (c *Cluster) slowDisks(sync time.Duration) {
	for _, i := range c.Members() {
		c.SlowDisk(i, sync)
	}
}

func without(members []int, excluded ...int) []int {
	return slices.DeleteFunc(members, func(i int) bool { return slices.Contains(excluded, i) })
}
