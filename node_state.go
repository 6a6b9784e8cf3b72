package skiff

import (
	"errors"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/consensus"
)

// State is a node's Raft role or lifecycle state.
type State string

// The states of a node. [States] returns all of them.
const (
	StateFollower  State = "follower"
	StateCandidate State = "candidate"
	StateLeader    State = "leader"
	StateWaiting   State = "waiting"  // waiting to join or to be readmitted; see Options.Join, ErrRolledBack
	StateWeakened  State = "weakened" // temporarily avoids leadership; see Node.Weaken
	StateStopped   State = "stopped"  // not started, or stopped
	StateRemoved   State = "removed"  // stopped itself, see ErrNodeRemoved and ErrNodeReplaced
	StateFailed    State = "failed"   // stopped itself, see ErrFailed
)

// States returns all states of a node.
func States() []State {
	return []State{
		StateFollower, StateCandidate, StateLeader, StateWaiting, StateWeakened,
		StateStopped, StateFailed, StateRemoved,
	}
}

// State returns the node's current state.
func (n *Node) State() State {
	if failure := n.life.Failure(); failure != nil {
		return stateAfter(failure)
	}
	if n.life.Begin() != nil { // the node is not running
		return StateStopped
	}
	defer n.life.Done()
	return n.stateOf(n.raft.State())
}

// stateOf maps the Raft state s to the node's state. Stopped, failed and removed are final, and
// take precedence.
func (n *Node) stateOf(s raft.RaftState) State {
	switch failure := n.life.Failure(); {
	case failure != nil:
		return stateAfter(failure)
	case n.life.Context.Err() != nil:
		return StateStopped
	case s == raft.Leader:
		return StateLeader
	case n.member.Waiting(), n.member.RolledBack():
		return StateWaiting
	case n.weakness.Active():
		return StateWeakened
	}

	switch s {
	case raft.Candidate:
		return StateCandidate
	case raft.Follower:
		return StateFollower
	}
	return StateStopped
}

// stateAfter returns the state of a node that has stopped itself because of failure.
func stateAfter(failure error) State {
	if errors.Is(classifyFailure(failure), ErrFailed) {
		return StateFailed
	}
	return StateRemoved // the node was removed or replaced
}

// stateReporter emits StateChanged and NewLeader, without duplicates. The StateChanged events form
// a chain: Old always equals New of the previous event, and differs from its own New. It is safe
// for concurrent use.
type stateReporter struct {
	raft    *consensus.Raft
	stateOf func(raft.RaftState) State // maps a Raft state to the node's state
	emit    func(Event)
	// onLeader is called once for each new leader, before its event.
	onLeader func(leader string)

	mu     sync.Mutex
	state  State  // last reported; empty before raft has started
	leader string // last reported; empty before the first leader
}

// stateChanged emits StateChanged for the Raft states in seen, and then for the current state,
// because two observations may arrive out of order. Any other code that changes the result of
// stateOf must call it too.
func (r *stateReporter) stateChanged(seen ...raft.RaftState) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.raft.Started() {
		return // raft reports its first state once it has started
	}

	if r.state == "" {
		r.state = StateStopped // the Old of the first event
	}
	for _, s := range append(seen, r.raft.State()) {
		if old, now := r.state, r.stateOf(s); now != old {
			r.state = now
			r.emit(StateChanged{Old: old, New: now})
		}
	}
}

// leaderChanged emits NewLeader for the leaders in seen, and then for the current leader. The loss
// of a leader is reported by NotReady instead.
func (r *stateReporter) leaderChanged(seen ...string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, leader := range append(seen, r.raft.Leader()) {
		if leader != "" && leader != r.leader {
			r.leader = leader
			r.onLeader(leader)
			r.emit(NewLeader{Leader: leader})
		}
	}
}

// latestLeader returns the leader that was reported last, even if it has been lost since.
func (r *stateReporter) latestLeader() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.leader
}

// logLeader logs a follower's new leader, which raft does not do. A leader logs its own election.
func (n *Node) logLeader(leader string) {
	if leader != n.address {
		n.logger.Info("following a new leader", "leader", leader, "term", n.raft.CurrentTerm())
	}
}
