package skifftest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/clock"
	"github.com/skiffdb/skiff/internal/node/testhook"
	"github.com/skiffdb/skiff/internal/storage/disk"
)

// start starts a node that is down.
func (c *Cluster) start(i int) {
	c.t.Helper()
	if err := c.tryStart(i, c.options(i)); err != nil {
		c.t.Fatalf("start node %d: %v", i, err)
	}
}

// tryStart starts node i with the given options, on its simulated disk and clock. It also restarts
// the nodes of other groups that were killed together with the machine.
func (c *Cluster) tryStart(i int, o skiff.Options) error {
	c.t.Helper()
	m := c.mustMember(i)
	c.net.Up(machineAddress(i))
	if err := c.useSharedNetwork(i, &o); err != nil {
		return err
	}
	m.killedWithMachine = false
	m.leavesOnStop = o.LeaveOnStop
	defer c.restartKilled(i)

	n, err := skiff.New(c.Address(i), o)
	if err != nil {
		return err
	}

	ctx, cancel := operationContext()
	defer cancel()
	nodeClock := func() int64 { return clock.Wall() + m.clockOffset.Load() }
	ctx = clock.With(disk.With(ctx, m.disk), nodeClock)
	c.leaks.run(func() { err = n.Start(ctx) })
	if err == nil {
		m.instance.Store(&instance{node: n, db: n.DB(), services: c.startServices(i, n)})
	}
	return err
}

// discardLogger is the nodes' default logger. The warnings of injected faults would bury a test's
// own output.
var discardLogger = slog.New(slog.DiscardHandler)

// options returns the options for the next start of node i. An initial member gets Peers, a node
// from Add gets AwaitJoin, and a node that was wiped or has left gets Join if there are other
// members. It also records whether the node is meant to be a nonvoter.
func (c *Cluster) options(i int) skiff.Options {
	m := c.mustMember(i)
	o := skiff.Options{HeartbeatTimeout: heartbeatTimeout}
	switch {
	case m.peers == nil && !m.mustRejoin(): // only initial members have peers
		o.AwaitJoin = true // until it is added; no effect on later starts
	case m.peers == nil || m.mustRejoin() && len(c.Members()) > 1:
		o.Join = c.otherAddresses(i)
	default:
		o.Peers = m.peers
	}

	for _, change := range c.optionFuncs {
		change(i, &o)
	}

	// skiff.New refuses Expect for a node that only joins, or that bootstraps alone.
	bootstrapsWithOthers := len(o.Peers) > 0 || o.Discover != nil && !o.AwaitJoin
	if !bootstrapsWithOthers {
		o.Expect = 0
	}

	o.Logger = cmp.Or(o.Logger, discardLogger)

	m.nonvoter = o.Nonvoter
	o.Nonvoter = o.Nonvoter && !o.AwaitJoin       // with AwaitJoin, Add passes AsNonvoter instead
	o.Dir = fmt.Sprintf("the disk of node %d", i) // only a name: the disk is simulated
	o.InMemory = false
	o.Transport = c.Transport(c.Address(i))
	return o
}

// mustMember returns member i, and fails the test if it does not exist.
func (c *Cluster) mustMember(i int) *member {
	c.t.Helper()
	m := c.members.get(i)
	if m == nil {
		c.t.Fatalf("there is no node %d; there are %v", i, c.Members())
	}
	return m
}

// Stop shuts a node down gracefully, see [skiff.Node.Stop]. It resumes a paused node first. It does
// nothing to a node that is down.
//
// With [skiff.Options.LeaveOnStop], the node leaves the cluster, but stays in [Cluster.Members]. It
// joins again after [Cluster.Restart]. [skiff.ErrStillVoter] is only logged.
func (c *Cluster) Stop(i int) {
	c.t.Helper()
	m := c.mustMember(i)
	c.Resume(i)
	running := m.instance.Swap(nil)
	if running == nil {
		return
	}
	m.left = m.left || m.leavesOnStop
	c.stopServices(i, running.services)

	ctx, cancel := operationContext()
	defer cancel()
	switch err := running.node.Stop(ctx); {
	case errors.Is(err, skiff.ErrStillVoter):
		c.t.Logf("stop node %d: %v", i, err)
	case err != nil && running.node.Err() == skiff.ErrNotRunning: // otherwise the node had already failed
		c.t.Fatalf("stop node %d: %v", i, err)
	}
}

// Kill stops a node at once, like a crash of its machine: any part of its unsynced data may be
// lost. Running operations on its DB fail as they do when a node stops. It does nothing to a node
// that is down.
//
// The other nodes see its connections close, so they usually replace a killed leader at once. To
// make them wait for their timeout, first cut its links with [Cluster.Partition].
func (c *Cluster) Kill(i int) {
	c.t.Helper()
	c.mustMember(i)
	c.kill(i, c.clusters)
}

// killNodeOnly kills a node that has failed or was removed. Other nodes on its machine keep
// running.
func (c *Cluster) killNodeOnly(i int) { c.kill(i, []*Cluster{c}) }

// kill kills the nodes of the given clusters on machine i: it crashes their disks, and then stops
// them. If all clusters are given, the machine itself crashes too: its connections are reset, and
// its shared Network is closed.
func (m *machines) kill(i int, clusters []*Cluster) {
	m.t.Helper()
	machineCrashes := len(clusters) == len(m.clusters)
	network := m.sharedNetworks[i]

	// Crash all disks and the network before any node stops, so that no node can still write or
	// send.
	var stops []func()
	for _, c := range clusters {
		member := c.members.get(i)
		if member == nil {
			continue
		}
		if running := member.instance.Swap(nil); running != nil {
			member.disk.Crash()
			member.killedWithMachine = machineCrashes // if set, restartKilled restarts it with the machine
			stops = append(stops, func() {
				member.disk.Thaw()                      // a paused node could not stop
				_ = running.node.Stop(testhook.Crash()) // expected to fail after the disk crash, with varying errors
				m.stopServices(i, running.services)
			})
		}
	}
	if machineCrashes && (len(stops) > 0 || network != nil) {
		m.net.Down(machineAddress(i))
		m.net.Thaw(machineAddress(i)) // undoes a Pause
	}

	for _, stop := range stops {
		stop()
	}
	if machineCrashes && network != nil {
		delete(m.sharedNetworks, i)
		if err := network.Close(); err != nil {
			m.t.Errorf("machine %d: %v", i, err)
		}
	}
}

// Restart starts a node from the data on its disk, and does not wait until it is ready. It does
// nothing to a running node, but restarts a node that has stopped itself, for example after a disk
// error.
func (c *Cluster) Restart(i int) {
	c.t.Helper()
	if n := c.Node(i); n != nil {
		if n.Err() == nil {
			return
		}
		c.killNodeOnly(i)
	}
	c.start(i)
}

// RestartWith starts a node that is down with changed options, for example to simulate a
// misconfiguration, and returns the error of the start. The change applies until the next start.
func (c *Cluster) RestartWith(i int, change func(*skiff.Options)) error {
	c.t.Helper()
	if c.Node(i) != nil {
		c.t.Fatalf("node %d is running; call Stop or Kill before RestartWith", i)
	}
	o := c.options(i)
	change(&o)
	return c.tryStart(i, o)
}

// Pause suspends a node until [Cluster.Resume], like SIGSTOP: it neither sends nor receives
// anything, and its disk operations block. It does nothing to a node that is down.
func (c *Cluster) Pause(i int) {
	c.t.Helper()
	c.mustMember(i)
	for _, group := range c.clusters {
		if member := group.members.get(i); member != nil && member.instance.Load() != nil {
			c.net.Freeze(machineAddress(i))
			member.disk.Freeze()
		}
	}
}

// Resume resumes a paused node.
func (c *Cluster) Resume(i int) {
	c.t.Helper()
	c.mustMember(i)
	for _, group := range c.clusters {
		if member := group.members.get(i); member != nil {
			member.disk.Thaw()
		}
	}
	c.net.Thaw(machineAddress(i))
}

// Wipe empties the disk of a node that is down or has stopped itself. After a restart the node asks
// the others to admit it, and has no vote until then. Acknowledged writes are safe as long as only
// a minority is wiped at the same time. A node counts as wiped until [Cluster.Settle] has returned
// for it.
func (c *Cluster) Wipe(i int) {
	c.t.Helper()
	m := c.stoppedMember(i)
	m.disk.Wipe()
	m.wiped = true
}

// stoppedMember returns a member whose disk can be replaced. It fails the test if the node is
// running.
func (c *Cluster) stoppedMember(i int) *member {
	c.t.Helper()
	m := c.mustMember(i)
	if n := c.Node(i); n != nil {
		if n.Err() == nil {
			c.t.Fatalf("node %d is running; call Stop or Kill before replacing its disk", i)
		}
		c.killNodeOnly(i)
	}
	return m
}

// CopyDisk copies a node's disk for [Cluster.PutBackDisk], like a snapshot of a volume. The node
// may be running.
func (c *Cluster) CopyDisk(i int) {
	c.t.Helper()
	m := c.mustMember(i)
	m.diskCopy = m.disk.Copy()
	m.hasDiskCopy = true
}

// PutBackDisk rolls back the disk of a node that is down or has stopped itself, to the last copy
// made by CopyDisk. The node loses its later log entries and votes. Acknowledged writes are safe as
// long as only a minority is rolled back or wiped at the same time.
func (c *Cluster) PutBackDisk(i int) {
	c.t.Helper()
	m := c.stoppedMember(i)
	if !m.hasDiskCopy {
		c.t.Fatalf("the disk of node %d was not copied", i)
	}
	m.disk.PutBack(m.diskCopy)
	m.wiped = true // it restarts and settles like a wiped node
}

// Add starts a new node and adds it to the cluster, as a voter unless the options say otherwise. It
// returns the node's number when the node has caught up.
func (c *Cluster) Add() (i int) {
	c.t.Helper()
	i = c.members.add(c.newDisk())
	c.start(i)

	var options []skiff.JoinOption
	if c.mustMember(i).nonvoter {
		options = append(options, skiff.AsNonvoter)
	}
	ctx, cancel := operationContext()
	defer cancel()
	if err := c.leaderAdmin().Join(ctx, c.Address(i), options...); err != nil {
		c.t.Fatalf("add node %d: %v", i, err)
	}
	return i
}

// Remove removes a node from the cluster permanently, whether it is up or not.
func (c *Cluster) Remove(i int) {
	c.t.Helper()
	m := c.mustMember(i)
	if m.left && c.Node(i) != nil {
		c.Settle(i) // its request to join could otherwise follow the removal
	}

	ctx, cancel := operationContext()
	defer cancel()
	err := c.leaderAdmin().Leave(ctx, c.Address(i))
	alreadyLeft := m.left && errors.Is(err, skiff.ErrNotMember)
	if err != nil && !alreadyLeft {
		c.t.Fatalf("remove node %d: %v", i, err)
	}

	c.killNodeOnly(i)
	c.members.remove(i)
}

// leaderAdmin returns the leader's handle for membership changes, which works regardless of
// partitioned links to other nodes.
func (c *Cluster) leaderAdmin() skiff.Cluster {
	c.t.Helper()
	return c.DB(c.WaitLeader()).Cluster()
}

// Transfer asks the leader to transfer its leadership to a node. It may have no effect, for example
// if the node is down.
func (c *Cluster) Transfer(to int) {
	c.tryOnLeader("transfer leadership", func(ctx context.Context, cluster skiff.Cluster) error {
		return cluster.TransferLeadership(ctx, c.Address(to))
	})
}

// Weaken prevents a node from becoming leader for some time, see [skiff.Node.Weaken]. It may have
// no effect.
func (c *Cluster) Weaken(i int, d time.Duration) {
	c.tryOnLeader("weaken", func(ctx context.Context, cluster skiff.Cluster) error {
		return cluster.Weaken(ctx, c.Address(i), d)
	})
}

// tryOnLeader runs an administrative request on the current leader, with a short timeout. It logs a
// failure or a missing leader, and does not fail the test.
func (c *Cluster) tryOnLeader(what string, ask func(context.Context, skiff.Cluster) error) {
	c.t.Helper()
	db := c.DB(c.Leader())
	if db == nil {
		c.t.Logf("%s: no leader", what)
		return
	}

	ctx, cancel := context.WithTimeout(context.Background(), 10*heartbeatTimeout)
	defer cancel()
	if err := ask(ctx, db.Cluster()); err != nil {
		c.t.Logf("%s: %v", what, err)
	}
}

// SetClock sets a node's wall clock ahead of the test's clock by d, or behind it if d is negative.
// The offset survives restarts. Nodes use the wall clock only to timestamp writes and to report
// deadlines; see [skiff.DB.TimeOf] and [skiff.DB.Expiry].
func (c *Cluster) SetClock(i int, d time.Duration) {
	c.t.Helper()
	c.mustMember(i).clockOffset.Store(d.Microseconds())
}
