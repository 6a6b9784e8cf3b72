package consensus

import (
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"sync"

	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// A leader whose disk hangs cannot commit anything, since it counts only entries that are in its
// own log. One that cannot apply entries cannot answer any write or read, for example because its
// process has no file descriptor left. Their followers would still receive heartbeats, and wait
// forever (hashicorp/raft issues 503 and 614). So while a write to the log or to the state takes
// longer than maxStall, a leader sends nothing and does not stand for election, and the others elect
// a new one.

// maxStall returns after which time a write counts as hanging. That is twice the longest write so
// far, so that a disk that is merely slow causes no more than one election. Otherwise there could
// be no leader if all disks are slow. The upper limit is for disks that once answered after
// minutes.
func maxStall(heartbeatTimeout, longest time.Duration) time.Duration {
	least := 4 * heartbeatTimeout
	return min(max(least, 2*longest), 8*least)
}

// stalled returns an error while this member cannot write to its log or its state.
func (r *Raft) stalled() error {
	if now, longest := r.stores.Log.Writing(); now > maxStall(r.config.HeartbeatTimeout, longest) {
		return fmt.Errorf("a write to the log has not ended after %v", now.Round(time.Millisecond))
	}
	if now, longest := r.applying.Times(); now > maxStall(r.config.HeartbeatTimeout, longest) {
		return fmt.Errorf("a write to the state has not ended after %v", now.Round(time.Millisecond))
	}
	return nil
}

// timedState measures how long a state machine takes to apply entries.
type timedState struct {
	StateMachine
	applying *raftlog.Stopwatch
}

// ApplyBatch implements raft.BatchingFSM.
func (s timedState) ApplyBatch(logs []*raft.Log) []any {
	s.applying.Start(logs)
	defer s.applying.Stop()
	return s.StateMachine.ApplyBatch(logs)
}

// watchStalls warns of each stall. On a leader it also ends the epoch when a stall begins and when it
// ends. While a state machine applies nothing, raft's main goroutine may wait for it, and not notice
// that another member was elected (raft.go, processLogs). The callers at this member must not wait
// for raft then.
func (r *Raft) watchStalls() {
	var warned bool
	for range syncutil.Every(r.ctx, r.config.HeartbeatTimeout) {
		err := r.stalled()
		if err != nil && !warned {
			r.config.Node.Warn(err, "this node hangs, so another one will be elected")
		}
		warned = err != nil
		if hangs := err != nil && r.IsLeader() && !r.IsOnlyVoter(); r.hangs.Swap(hangs) != hangs {
			r.nextEpoch()
		}
	}
}

// A follower whose disk hangs still answers heartbeats, which need no disk. So it has to say that it
// is of no use, or a rolling restart would stop another node.
const (
	// hungAfter is the duration of a write after which a disk counts as hung.
	hungAfter = 10 * time.Second
	// HungInterval is how often such a member tells the leader. A report counts for three times as long.
	HungInterval = time.Second
	// HungText begins the error of [Raft.Hung]. Commands look for it in the status of other nodes.
	HungText = "the disk hangs"
)

// Hung returns an error while a write to the log or the state has taken longer than hungAfter.
func (r *Raft) Hung() error {
	log, _ := r.stores.Log.Writing()
	state, _ := r.applying.Times()
	if max(log, state) < hungAfter {
		return nil
	}
	return fmt.Errorf("%s: a write has not returned after %v", HungText, hungAfter)
}

// hungPeers has when each peer has last reported that its disk hangs. It is safe for concurrent use.
type hungPeers struct {
	mu       sync.Mutex
	reported map[raft.ServerID]time.Time
}

func (h *hungPeers) has(peer raft.ServerID) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return time.Since(h.reported[peer]) < 3*HungInterval
}

// PeerHangs records a member's report that its disk hangs.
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
