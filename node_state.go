package skiff

import (
	"errors"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/consensus"
)

// State is what a node is doing.
type State string

// The states of a node, all of which are in States.
const (
	StateFollower  State = "follower"
	StateCandidate State = "candidate"
	StateLeader    State = "leader"
	StateWaiting   State = "waiting"  // to join a cluster, see Options.Join and Options.AwaitJoin
	StateWeakened  State = "weakened" // will not become leader for a while, see Node.Weaken
	StateStopped   State = "stopped"  // not started, or stopped
	StateRemoved   State = "removed"  // stopped itself, see ErrNodeRemoved and ErrNodeReplaced
	StateFailed    State = "failed"   // stopped itself, see ErrFailed
)

// States returns all states of a node.
func States() []State {
	return []State{
		StateFollower, StateCandidate, StateLeader, StateWaiting, StateWeakened, StateStopped, StateFailed, StateRemoved,
	}
}

// State returns what the node is doing.
func (n *Node) State() State {
	if failure := n.life.Failure(); failure != nil {
		return stateAfter(failure)
	}
	if n.life.Begin() != nil {
		return StateStopped
	}
	defer n.life.Done()
	return n.stateOf(n.raft.State())
}

// stateOf returns the node's state while raft is in state s. A node that has stopped or failed
// stays so.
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
	if errors.Is(kindOf(failure), ErrFailed) {
		return StateFailed
	}
	return StateRemoved
}

// stateReports is the state and the leader that the node has reported last. Reports have no
// gaps: Old of each StateChanged is New of the one before, and the two differ. It is safe for
// concurrent use.
type stateReports struct {
	raft    *consensus.Raft
	stateOf func(raft.RaftState) State // the node's state while raft is in one
	emit    func(Event)
	// onLeader is called once for each new leader, before its event.
	onLeader func(leader string)

	mu     sync.Mutex
	state  State  // reported last; empty before raft has started
	leader string // reported last; empty if there was none yet
}

// stateChanged reports the states that raft was in, and then the current one, since two
// observations may arrive in the wrong order. Whatever else changes the result of stateOf has to
// call it too.
func (r *stateReports) stateChanged(seen ...raft.RaftState) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.raft.Started() {
		return // raft reports its first state when it has
	}
	if r.state == "" {
		r.state = StateStopped
	}
	for _, s := range append(seen, r.raft.State()) {
		if old, now := r.state, r.stateOf(s); now != old {
			r.state = now
			r.emit(StateChanged{Old: old, New: now})
		}
	}
}

// leaderChanged reports the leaders that raft had, and then the current one. The loss of a leader
// is reported by NotReady.
func (r *stateReports) leaderChanged(seen ...string) {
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

// logLeader logs the leader of a follower, which raft does not. A leader logs its own election.
func (n *Node) logLeader(leader string) {
	if leader != n.address {
		n.logger.Info("following a new leader", "leader", leader, "term", n.raft.CurrentTerm())
	}
}
