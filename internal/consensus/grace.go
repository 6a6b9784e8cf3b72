package consensus

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/sched"
)

// A process that is out of CPU receives its messages late; see package sched. So it extends raft's
// timeouts as a follower, a candidate and a leader. An idle member also waits longer for a busy
// one: a leader for its followers, and a follower for a leader that stays (see [Node.Stays]). Safety
// depends on none of these timeouts: the lease and stickiness keep their durations, and reads count
// replies; see [Acks].

// These are multiples of HeartbeatTimeout.
const (
	// busyPeerTimeouts is how long a member waits for a busy peer. By default that is RPCTimeout,
	// after which a heartbeat fails anyway.
	busyPeerTimeouts = 4
	// lateMemoryTimeouts is how long a late reply marks a follower as busy. It outlasts an election
	// with the longest grace period.
	lateMemoryTimeouts = 20
)

// updateGrace adapts raft's timeouts. It does not block.
func (r *Raft) updateGrace() {
	r.reloadMu.Lock()
	defer r.reloadMu.Unlock()
	r.setGrace(sched.Extend(0))
}

// setGrace extends raft's timeouts by grace. The caller holds reloadMu.
func (r *Raft) setGrace(grace time.Duration) {
	instance := r.raft.Load()
	timeout, forBusyPeer := r.config.HeartbeatTimeout+grace, busyPeerTimeouts*r.config.HeartbeatTimeout
	if time.Since(r.leaderBusyAt) < forBusyPeer {
		timeout = max(timeout, forBusyPeer)
	}
	stepDownAfter := timeout
	if r.needsLateFollower() {
		stepDownAfter = max(timeout, forBusyPeer)
	}
	before := editConfig(instance, func(c *raft.Config) {
		c.HeartbeatTimeout, c.LeaderLeaseTimeout = timeout, stepDownAfter
		c.ElectionTimeout = max(r.electionTimeout, timeout)
	})
	// Shorten the running timers only at the end. A candidate's timer that restarted after each
	// change would never fire.
	if grace == 0 && before.HeartbeatTimeout > timeout && instance.State() != raft.Leader {
		_ = reloadAndWake(instance, instance.ReloadableConfig()) // the values are valid
	}
}

// needsLateFollower reports whether a majority has recently replied to this member, but only
// together with a follower that was late for lack of CPU. The result outlasts an election, which the
// only idle member would win again and again.
func (r *Raft) needsLateFollower() bool {
	isRecent := func(t time.Time) bool { return time.Since(t) < lateMemoryTimeouts*r.config.HeartbeatTimeout }
	return !r.majority(func(a Ack) bool { return isRecent(a.Sent) && !isRecent(a.lateAt) }) &&
		r.majority(func(a Ack) bool { return isRecent(a.Sent) })
}

// raft sends a heartbeat only after it has read the previous reply, so a busy leader is often silent
// for longer than HeartbeatTimeout. Its followers would take that for a crash, unless it marks its
// heartbeats. The mark replaces the field Leader, which raft reads only in a request without Addr
// (raft.go, appendEntries).
const busyLeaderMark = "busy"

// markIfBusy returns heartbeat, or a marked copy if this leader is busy and stays.
func (t *Transport) markIfBusy(heartbeat *raft.AppendEntriesRequest) *raft.AppendEntriesRequest {
	if t.cpuDelay() == 0 || !t.member.Stays() {
		return heartbeat
	}
	marked := *heartbeat
	marked.Leader = []byte(busyLeaderMark) //nolint:staticcheck // deprecated, and therefore free
	return &marked
}

// isMarkedBusy reports whether a heartbeat is a result of markIfBusy.
func isMarkedBusy(heartbeat *raft.AppendEntriesRequest) bool {
	return string(heartbeat.Leader) == busyLeaderMark //nolint:staticcheck // see markIfBusy
}

// WaitForBusyLeader implements [Member].
func (m member) WaitForBusyLeader() {
	m.r.reloadMu.Lock()
	defer m.r.reloadMu.Unlock()
	m.r.leaderBusyAt = time.Now()
	if m.r.raft.Load() != nil {
		m.r.setGrace(sched.Extend(0))
	}
}

// Packet loss makes replies late too, but a leader that loses packets should step down as early as
// ever. So a follower marks its replies to heartbeats while it waits for CPUs. The mark is
// NoRetryBackoff, which raft sets and reads only in a rejection (replication.go, replicateTo).

// handleAndMark calls raft's handler for a heartbeat, and marks the reply if this process is busy.
func (t *Transport) handleAndMark(heartbeat raft.RPC, handle func(raft.RPC)) {
	if t.cpuDelay() == 0 {
		handle(heartbeat)
		return
	}
	replies := make(chan raft.RPCResponse, 1)
	handle(raft.RPC{Command: heartbeat.Command, RespChan: replies})
	select {
	case reply := <-replies:
		if r, ok := reply.Response.(*raft.AppendEntriesResponse); ok && r.Success {
			r.NoRetryBackoff = true
		}
		heartbeat.RespChan <- reply
	default: // raft does not reply after its shutdown
	}
}

// lateForCPU reports whether a follower has accepted a heartbeat late, and has marked its reply.
func (t *Transport) lateForCPU(heartbeat Ack, reply *raft.AppendEntriesResponse) bool {
	return reply.NoRetryBackoff && time.Since(heartbeat.Sent) > t.config.HeartbeatTimeout/2
}

// editConfig replaces raft's unexported configuration, as ReloadConfig does, and returns the
// previous one. ReloadConfig cannot set LeaderLeaseTimeout, though raft reads it anew for each
// check (raft.go, checkLeaderLease). With a version of raft that stores its configuration
// differently, editConfig does nothing, and raft keeps its configured timeouts. The caller holds
// reloadMu.
func editConfig(instance *raft.Raft, edit func(*raft.Config)) (before raft.Config) {
	stored := privateField[atomic.Value](instance, "conf")
	if stored == nil {
		return before
	}
	if c, ok := stored.Load().(raft.Config); ok {
		before = c
		edit(&c)
		stored.Store(c)
	}
	return before
}
