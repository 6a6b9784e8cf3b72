package consensus

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/descriptors"
	"github.com/skiffdb/skiff/internal/base/problem"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// A leader with a hung disk cannot commit anything, because it counts only entries that are in its
// own log. A leader that cannot apply entries, for example because it is out of file descriptors,
// cannot complete any write or read. In both cases the followers would still receive heartbeats,
// and wait forever (hashicorp/raft issues 503 and 614). So while a write to the log or the state
// store takes longer than maxStall, the member sends nothing as a leader and does not campaign. The
// other members then elect a new leader.

var errNoDescriptor = errors.New("the process has no file descriptor left; close connections, or raise its limit")

// maxStall returns how long a write may take before the member counts as stalled. The limit is
// twice the longest write so far, clamped to between 4 and 32 heartbeat timeouts. A disk that is
// merely slow thus causes at most one election. With a fixed limit, there could be no leader at all
// if all disks are slow. The upper bound is for disks on which one write took minutes.
func maxStall(heartbeatTimeout, longest time.Duration) time.Duration {
	minLimit := 4 * heartbeatTimeout
	return sched.Extend(min(max(minLimit, 2*longest), 8*minLimit))
}

// stalled returns an error while a write to the log or the state has taken longer than maxStall.
func (r *Raft) stalled() error {
	if elapsed, longest := r.stores.Log.WriteTimes(); elapsed > maxStall(r.config.HeartbeatTimeout, longest) {
		return fmt.Errorf("a write to the log has not completed after %v", elapsed.Round(time.Millisecond))
	}
	if elapsed, longest := r.applyWatch.Times(); elapsed > maxStall(r.config.HeartbeatTimeout, longest) {
		return fmt.Errorf("a write to the state has not completed after %v", elapsed.Round(time.Millisecond))
	}
	return nil
}

// timedState measures how long a state machine takes to apply entries.
type timedState struct {
	StateMachine
	applyWatch *raftlog.Stopwatch
}

// ApplyBatch implements raft.BatchingFSM.
func (s timedState) ApplyBatch(logs []*raft.Log) []any {
	s.applyWatch.Start(logs)
	defer s.applyWatch.Stop()
	return s.StateMachine.ApplyBatch(logs)
}

// watchStalls logs a warning for each stalled disk write. On a leader it also signals a leader
// change (see [Raft.Epoch]) at the start and at the end of a stall, so that local callers stop
// waiting for raft. While the state machine is blocked, raft's main goroutine may be blocked on it
// too, and not notice that another member was elected (raft.go, processLogs).
func (r *Raft) watchStalls() {
	var warned bool
	for range syncutil.Every(r.ctx, r.config.HeartbeatTimeout) {
		r.updateGrace() // for late followers; it shares this ticker
		err := r.stalled()
		if err != nil && !warned {
			if descriptors.Awaited() {
				err = fmt.Errorf("%w: %w", err, errNoDescriptor)
			}
			r.config.Node.Warn(err, "disk writes are stalled; this node will not lead until they complete")
		}
		warned = err != nil
		stalledAsLeader := err != nil && r.IsLeader() && !r.IsOnlyVoter()
		if before := r.leaderStalled.Swap(stalledAsLeader); before != stalledAsLeader {
			r.nextEpoch()
		}
	}
}

// A follower with a hung disk still replies to heartbeats, which need no disk access. So it must
// report the hung disk to the leader. Otherwise it would count as healthy, and a rolling restart
// would stop another node.
const (
	// hungAfter is the duration of a write after which a disk counts as hung.
	hungAfter = 10 * time.Second
	// HungInterval is how often a member reports its hung disk to the leader. A report is valid for
	// three intervals.
	HungInterval = time.Second
)

// Hung returns an error while a write to the log or the state has taken longer than hungAfter.
func (r *Raft) Hung() error {
	logWrite, _ := r.stores.Log.WriteTimes()
	stateWrite, _ := r.applyWatch.Times()
	if max(logWrite, stateWrite) < hungAfter {
		return nil
	}

	cause := fmt.Errorf("a write has not returned after %v", hungAfter)
	if descriptors.Awaited() {
		cause = errNoDescriptor
	}
	return problem.Mark(problem.DiskHung, fmt.Errorf("the disk hangs: %w", cause))
}

// hungPeers records when each peer last reported a hung disk. It is safe for concurrent use.
type hungPeers struct {
	mu       sync.Mutex
	reported map[raft.ServerID]time.Time
}

// has reports whether a peer has reported a hung disk within the last 3*HungInterval.
func (h *hungPeers) has(peer raft.ServerID) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return time.Since(h.reported[peer]) < 3*HungInterval
}

// PeerHangs records a member's report that its disk is hung.
func (r *Raft) PeerHangs(peer string) {
	if _, member := Find(r.Servers(), peer); !member {
		return
	}
	r.hung.mu.Lock()
	defer r.hung.mu.Unlock()
	if r.hung.reported == nil {
		r.hung.reported = map[raft.ServerID]time.Time{}
	}
	r.hung.reported[raft.ServerID(peer)] = time.Now()
}
