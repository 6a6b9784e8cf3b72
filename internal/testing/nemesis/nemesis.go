// Package nemesis injects faults into a cluster. It picks random faults, injects and heals them,
// and measures how long the cluster takes to recover.
//
// It controls the cluster through [System], whose nodes may run in this process or in separate
// processes. The sequence of faults ([Schedule]) depends only on a seed, so a run can be repeated.
// The seed does not determine which node leads at a given time, or what the clients do.
package nemesis

import (
	"time"
)

// Client is the node number that stands for all external clients, as one end of a link.
const Client = -1

// System is a cluster into which faults can be injected. Nodes are identified by number. All
// methods are called from one goroutine. If a method fails unexpectedly, the implementation fails
// the test.
type System interface {
	// Members returns the members of the cluster in ascending order, including those that are down.
	Members() []int

	// Leader returns the last known leader, or -1. It may be down.
	Leader() int

	// Stop shuts a node down gracefully. Kill simulates a crash, in which unsynced data may be
	// lost. Both do nothing if the node is down.
	Stop(i int)
	Kill(i int)

	// Restart starts a node that is down. It does not wait until the node is ready, which may need
	// other nodes.
	Restart(i int)

	// Pause suspends a node, like SIGSTOP, until Resume.
	Pause(i int)
	Resume(i int)

	// Cut cuts one direction of a link. Heal restores all links.
	Cut(from, to int)
	Heal()

	// Settle waits until node i has served a linearizable read. It is called after all faults are
	// healed.
	Settle(i int)
}

// Link is the quality of the network's links. The zero value is a perfect network.
type Link struct {
	Delay     time.Duration // of each packet
	Jitter    time.Duration // maximum additional delay, at random
	Drop      float64       // probability that a packet is lost, and retransmitted later
	Duplicate float64       // probability that a packet is duplicated
	Reorder   float64       // probability that a packet is overtaken
	Bandwidth int           // bytes per second; 0: unlimited
}

// Degrader is a [System] whose network can be degraded.
type Degrader interface {
	// Degrade gives all links this quality, until Heal.
	Degrade(l Link)
}

// Slower is a [System] in which a single node can be slow.
type Slower interface {
	Disks

	// DegradeNode gives this quality to a node's links with all members and with [Client], in both
	// directions, until Heal.
	DegradeNode(i int, l Link)
}

// Delayer is a [System] that can delay one direction of a link.
type Delayer interface {
	// DelayLink delays the packets that are sent until Heal. Either end may be [Client].
	DelayLink(from, to int, d time.Duration)

	// ClientNode returns the node that [Client] uses, or any member if that is unknown.
	ClientNode() int
}

// Firewaller is a [System] that can put nodes behind firewalls.
type Firewaller interface {
	// Shield blocks incoming connections to a node, until Heal. The node can still dial other
	// nodes.
	Shield(i int)
}

// Rejecter is a [System] in which a live node can look like a dead process.
type Rejecter interface {
	// Reject resets the connections between two nodes, and refuses new ones until Heal.
	Reject(a, b int)
}

// Wiper is a [System] whose nodes can lose their disks.
type Wiper interface {
	// Wipe empties the disk of a node that is down.
	Wipe(i int)
}

// Copier is a [System] whose disks can be copied and restored.
type Copier interface {
	// CopyDisk copies a node's disk, whether or not the node is running.
	CopyDisk(i int)
	// PutBackDisk rolls back the disk of a node that is down to the last copy made by CopyDisk.
	PutBackDisk(i int)
}

// Leaver is a [System] in which Stop may remove a node from the cluster, until its restart.
type Leaver interface {
	// LeavesOnStop reports whether any node does that.
	LeavesOnStop() bool
}

// Misconfigurer is a [System] that can start a node with wrong options, or with options that differ
// from the other nodes'. The options apply until the next restart.
type Misconfigurer interface {
	// RestartBootstrapping starts a node that is down with options to bootstrap a cluster with
	// others. The node may refuse to start.
	RestartBootstrapping(i int, others []int)

	// RestartSlower starts a node that is down with all timeouts multiplied by times.
	RestartSlower(i int, times int)
}

// Logs is a [System] whose nodes log to a destination that can block.
type Logs interface {
	// BlockLog blocks a node at each line that it logs, until UnblockLog.
	BlockLog(i int)
	UnblockLog(i int)
}

// Disks is a [System] whose disks can fail, until HealDisk. A disk failure may make the node stop
// itself. The node must then be killed and restarted.
type Disks interface {
	FillDisk(i int)                  // no space left
	FailDisk(i int)                  // syncs fail, and the data may be lost
	SlowDisk(i int, d time.Duration) // each sync takes d longer
	HealDisk(i int)
}

// Gray is a [System] that supports gray failures, which impair a node without crashing it. Disk
// faults last until HealDisk, and network faults until Heal.
type Gray interface {
	LimitDisk(i int, free int64) // the disk reports this many free bytes
	HangDisk(i int, d time.Duration)
	HealDisk(i int)
	LimitMTU(i, bytes int)

	// Corrupt takes a running node down, and damages its state store unless its log may be empty.
	// StartRepairing tries to start a node that is down, and reports whether its whole state is
	// then readable.
	Corrupt(i int)
	StartRepairing(i int) bool
}

// Resizer is a [System] whose members can be added and removed.
type Resizer interface {
	// Add adds a new node as a voter, and returns its number.
	Add() (i int)

	// Remove removes a node from the cluster permanently, whether it is up or not.
	Remove(i int)
}

// LeaderMover is a [System] whose leadership can be influenced. The methods may have no effect, for
// example when there is no leader.
type LeaderMover interface {
	Transfer(to int)
	Weaken(i int, d time.Duration)
}
