package skifftest

import (
	"context"
	"fmt"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/clock"
	"github.com/skiffdb/skiff/internal/storage/disk"
)

// start starts a node that is down.
func (c *Cluster) start(i int) {
	c.t.Helper()
	if err := c.tryStart(i, c.options(i)); err != nil {
		c.t.Fatalf("start node %d: %v", i, err)
	}
}

func (c *Cluster) tryStart(i int, o skiff.Options) error {
	c.t.Helper()
	m := c.mustMember(i)
	c.net.Up(machine(i))
	if err := c.share(i, &o); err != nil {
		return err
	}
	m.killed = false
	defer c.startKilled(i)
	n, err := skiff.New(c.Address(i), o)
	if err != nil {
		return err
	}
	ctx, cancel := operationContext()
	defer cancel()
	ctx = clock.With(disk.With(ctx, m.disk), func() int64 { return clock.Wall() + m.clockOffset.Load() })
	c.leaks.run(func() { err = n.Start(ctx) })
	if err == nil {
		m.instance.Store(&instance{n, n.DB()})
	}
	return err
}

func (c *Cluster) options(i int) skiff.Options {
	m := c.mustMember(i)
	o := skiff.Options{Timing: skiff.Timing{HeartbeatTimeout: heartbeat}}
	switch {
	case m.peers == nil && !m.wiped:
		o.AwaitJoin = true // until it is added; no effect on later starts
	case m.peers == nil || m.wiped && len(c.Members()) > 1:
		o.Join = c.others(i)
	default:
		o.Peers = m.peers
	}
	for _, change := range c.change {
		change(i, &o)
	}
	m.nonvoter = o.Nonvoter
	o.Nonvoter = o.Nonvoter && !o.AwaitJoin // with AwaitJoin, Add passes AsNonvoter instead
	o.Dir, o.InMemory = fmt.Sprintf("the disk of node %d", i), false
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
func (c *Cluster) Stop(i int) {
	c.t.Helper()
	m := c.mustMember(i)
	c.Resume(i)
	l := m.instance.Swap(nil)
	if l == nil {
		return
	}
	ctx, cancel := operationContext()
	defer cancel()
	// Any other Err means that the node had already failed.
	if err := l.node.Stop(ctx); err != nil && l.node.Err() == skiff.ErrNotRunning {
		c.t.Fatalf("stop node %d: %v", i, err)
	}
}

// Kill stops a node at once, like a crash of its machine: any part of its unsynced data may be
// lost. Running operations on its DB fail as they do when a node stops. It does nothing to a node
// that is down.
func (c *Cluster) Kill(i int) {
	c.t.Helper()
	c.mustMember(i)
	c.kill(i, c.clusters)
}

// discard kills a node that has failed or was removed. Other nodes on its machine keep running.
func (c *Cluster) discard(i int) { c.kill(i, []*Cluster{c}) }

// kill kills the nodes of the given clusters on machine i. If all clusters are given, the machine
// itself crashes.
func (m *machines) kill(i int, clusters []*Cluster) {
	m.t.Helper()
	crash, port := len(clusters) == len(m.clusters), m.ports[i]
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	var stop []func()
	for _, c := range clusters {
		node := c.members.get(i)
		if node == nil {
			continue
		}
		if l := node.instance.Swap(nil); l != nil {
			node.disk.Crash()
			node.killed = crash
			stop = append(stop, func() {
				node.disk.Thaw()
				_ = l.node.Stop(ctx) // expected to fail after the disk crash, with varying errors
			})
		}
	}
	if crash && (len(stop) > 0 || port != nil) {
		m.net.Down(machine(i))
		m.net.Thaw(machine(i))
	}
	for _, end := range stop {
		end()
	}
	if crash && port != nil {
		delete(m.ports, i)
		if err := port.Close(); err != nil {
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
		c.discard(i)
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
	for _, all := range c.clusters {
		if node := all.members.get(i); node != nil && node.instance.Load() != nil {
			c.net.Freeze(machine(i))
			node.disk.Freeze()
		}
	}
}

// Resume resumes a paused node.
func (c *Cluster) Resume(i int) {
	c.t.Helper()
	c.mustMember(i)
	for _, all := range c.clusters {
		if node := all.members.get(i); node != nil {
			node.disk.Thaw()
		}
	}
	c.net.Thaw(machine(i))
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
		c.discard(i)
	}
	return m
}

// CopyDisk copies a node's disk for [Cluster.PutBackDisk], like a snapshot of a volume. The node
// may be running.
func (c *Cluster) CopyDisk(i int) {
	c.t.Helper()
	m := c.mustMember(i)
	m.copy, m.copied = m.disk.Copy(), true
}

// PutBackDisk rolls back the disk of a node that is down or has stopped itself, to the last copy
// made by CopyDisk. The node loses its later log entries and votes. Acknowledged writes are safe as
// long as only a minority is rolled back or wiped at the same time.
func (c *Cluster) PutBackDisk(i int) {
	c.t.Helper()
	m := c.stoppedMember(i)
	if !m.copied {
		c.t.Fatalf("the disk of node %d was not copied", i)
	}
	m.disk.PutBack(m.copy)
	m.wiped = true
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
	if err := c.throughLeader().Join(ctx, c.Address(i), options...); err != nil {
		c.t.Fatalf("add node %d: %v", i, err)
	}
	return i
}

// Remove removes a node from the cluster permanently, whether it is up or not.
func (c *Cluster) Remove(i int) {
	c.t.Helper()
	c.mustMember(i)
	ctx, cancel := operationContext()
	defer cancel()
	if err := c.throughLeader().Leave(ctx, c.Address(i)); err != nil {
		c.t.Fatalf("remove node %d: %v", i, err)
	}
	c.discard(i)
	c.members.remove(i)
}

// throughLeader returns the leader's handle for membership changes, which works regardless of
// partitioned links to other nodes.
func (c *Cluster) throughLeader() skiff.Cluster {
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

func (c *Cluster) tryOnLeader(what string, ask func(context.Context, skiff.Cluster) error) {
	c.t.Helper()
	db := c.DB(c.Leader())
	if db == nil {
		c.t.Logf("%s: no leader", what)
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*heartbeat)
	defer cancel()
	if err := ask(ctx, db.Cluster()); err != nil {
		c.t.Logf("%s: %v", what, err)
	}
}

// SetClock sets a node's wall clock ahead of the test's clock by d, or behind it if d is negative.
// The offset survives restarts. Nodes use the wall clock only to timestamp writes; see
// [skiff.DB.TimeOf].
func (c *Cluster) SetClock(i int, d time.Duration) {
	c.t.Helper()
	c.mustMember(i).clockOffset.Store(d.Microseconds())
}
