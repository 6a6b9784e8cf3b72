package membership

import (
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/storage"
)

// admission keeps a node that starts without data out of Raft until it is safe for the node to take
// part. The node may be a member that lost its disk. It could then vote twice in one term, or lack
// an acknowledged entry that has no majority without it. hashicorp/raft does not handle this case:
// Raft's safety proof assumes durable votes and logs.
//
// Admission has three stages:
//  1. The node rejects all Raft RPCs until a leader has committed an admission entry for it. The
//     entry is committed without this node, so a majority of the other voters has it. Every entry
//     that the node acknowledged earlier either precedes the admission entry, or is not in the log
//     of any majority.
//  2. The node then accepts entries from leaders of the admission term and of later terms.
//  3. Once its own log contains the admission entry, and hence all earlier entries, the node may
//     vote in later terms. No candidate can still win with a vote that the node has forgotten: too
//     few of the other voters would vote for a candidate that lacks the admission entry.
//
// A node that first starts after the cluster was bootstrapped is indistinguishable from a node that
// lost its disk, and is admitted in the same way. So is a removed node that returns. The initial
// members need no admission; see [Bootstrapper.becomeMember].
//
// The admission entry carries the incarnation of the node's data directory. It fences off any older
// process at the same address, whether that process was admitted earlier or was an initial member.
// Otherwise the two processes could vote for different candidates. The old process stops when it
// receives the entry. Other nodes reject the old process as soon as the entry is in their logs (see
// [Fence]), so a majority rejects it once the entry is committed. The leader then returns the
// position of the end of its log. The new process votes only when its log reaches that position,
// which covers everything that the old process may have acknowledged in between.
//
// admission is safe for concurrent use.
type admission struct {
	// noVotesUntil is the end of the period after a restart in which the node must not vote. Until
	// then a leader may rely on a lease that the node confirmed before the restart.
	noVotesUntil time.Time
	// logReaches reports whether the log is at least as up-to-date as the given position.
	logReaches func(storage.Position) bool

	mu          sync.Mutex
	incarnation wire.Incarnation // random ID of the data directory
	granted     bool             // the node is admitted
	entry       storage.Position // position of the admission; zero for an initial member
	// suspendedBy holds the peers that recorded more progress for this node than it has on disk.
	// The node takes no part in Raft while any value is true.
	suspendedBy map[string]bool
}

// ErrNotAdmitted rejects a Raft RPC because of this node's admission state. The sender's raft logs
// the error.
var ErrNotAdmitted = errors.New("this node has not been admitted to the cluster yet")

// grant admits the node. entry is the position of its admission, or zero for an initial member.
func (a *admission) grant(entry storage.Position) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.granted, a.entry = true, entry
}

// advance moves the admission of an admitted node forward to entry. It never moves it back: that
// would let a readmitted node vote before it has caught up.
func (a *admission) advance(entry storage.Position) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.granted && entry.Index > a.entry.Index {
		a.entry = entry
	}
}

// suspend keeps the node out of Raft until resume is called for the same peer, which has reported a
// possible rollback of this node's disk. It does nothing and returns false if that peer has caused
// a suspension before, or if the node is not admitted.
func (a *admission) suspend(peer string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if _, known := a.suspendedBy[peer]; known || !a.granted {
		return false
	}
	if a.suspendedBy == nil {
		a.suspendedBy = map[string]bool{}
	}
	a.suspendedBy[peer] = true
	return true
}

// resume lifts the suspension that a peer has caused. That peer cannot cause another one.
func (a *admission) resume(peer string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.suspendedBy[peer] = false
}

// suspendingPeers returns the peers for which resume must still be called, sorted.
func (a *admission) suspendingPeers() (peers []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for peer, suspended := range a.suspendedBy {
		if suspended {
			peers = append(peers, peer)
		}
	}
	slices.Sort(peers)
	return peers
}

// revoke withdraws the admission, and reports whether the node was admitted. If so, it also sets
// the node's incarnation (the ID of its data directory) to next. With a new ID, the old incarnation
// cannot be admitted again.
func (a *admission) revoke(next wire.Incarnation) (revoked bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.granted {
		return false
	}
	a.granted = false
	a.entry = storage.Position{}
	a.incarnation = next
	return true
}

// identity returns the ID of the node's data directory, and the log position of its admission.
func (a *admission) identity() wire.Identity {
	a.mu.Lock()
	defer a.mu.Unlock()
	return wire.Identity{Incarnation: a.incarnation, Term: a.entry.Term, Index: a.entry.Index}
}

func (a *admission) isGranted() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.granted
}

// check returns [ErrNotAdmitted] if the node's stage of admission does not allow a Raft RPC; see
// admission. For a nil request, it only checks that the node is admitted and not suspended.
func (a *admission) check(request any) error {
	a.mu.Lock()
	granted, entry := a.granted, a.entry
	for _, suspended := range a.suspendedBy {
		granted = granted && !suspended
	}
	a.mu.Unlock()
	if !granted {
		return ErrNotAdmitted
	}
	ok := true
	// The node follows leaders from the term of its admission entry on. It takes part in elections
	// only in later terms, and only once its log has reached that entry.
	switch r := request.(type) {
	case *raft.AppendEntriesRequest:
		ok = r.Term >= entry.Term
	case *raft.InstallSnapshotRequest:
		ok = r.Term >= entry.Term
	case *raft.RequestVoteRequest:
		ok = r.Term > entry.Term && a.logReaches(entry) && (r.LeadershipTransfer || !a.leaseMayBeActive())
	case *raft.RequestPreVoteRequest:
		ok = r.Term > entry.Term && a.logReaches(entry) && !a.leaseMayBeActive()
	case *raft.TimeoutNowRequest:
		ok = a.logReaches(entry)
	}
	if !ok {
		return ErrNotAdmitted
	}
	return nil
}

// leaseMayBeActive reports whether a leader may still rely on a lease that this node confirmed
// before its restart.
func (a *admission) leaseMayBeActive() bool { return time.Now().Before(a.noVotesUntil) }

// Permit returns [ErrNotAdmitted] unless raft may receive the request. For a vote request, it also
// decides whether raft may send the request.
func (m *Member) Permit(request any) error {
	if len(m.succession.knownSuccessors()) > 0 || startsElection(request) && !m.succession.isChecked() {
		return ErrNotAdmitted // see successor.go
	}
	return m.admission.check(request)
}

// startsElection reports whether request is part of an election that no leader has asked for.
func startsElection(request any) bool {
	switch r := request.(type) {
	case *raft.RequestVoteRequest:
		return !r.LeadershipTransfer
	case *raft.RequestPreVoteRequest:
		return true
	}
	return false
}

// MayLead returns [ErrNotAdmitted] if this node must not send any RPC as a leader: it is not
// admitted, is superseded, or is suspended because its disk may have been rolled back.
func (m *Member) MayLead() error { return m.Permit(nil) }

// logReaches reports whether the log is at least as up-to-date (Raft paper, section 5.4.1) as p,
// the position at which a leader admitted this node. An outdated log has no entry at p, or an entry
// of an earlier term. A later leader's log can be shorter than p and still qualify: p is the end of
// the admitting leader's log, whose uncommitted tail may have been discarded.
func (m *Member) logReaches(p storage.Position) bool {
	committed := max(m.config.Log.BaseIndex(), m.config.Raft.CommitIndex())
	return p.Index == 0 || reaches(m.config.Raft.LastIndex(), committed, m.config.Log.Committed, p)
}

// reaches implements [Member.logReaches] for a log that is read with getLog. lastIndex is raft's,
// which lags behind a truncation until the next append has succeeded. So a missing entry counts as
// compacted only up to the index committed.
func reaches(lastIndex, committed uint64, getLog func(index uint64, entry *raft.Log) error, p storage.Position) bool {
	var entry raft.Log
	if lastIndex < p.Index { // a shorter log qualifies only if it ends in a later term
		return lastIndex > 0 && getLog(lastIndex, &entry) == nil && entry.Term > p.Term
	}

	err := getLog(p.Index, &entry)
	if errors.Is(err, raft.ErrLogNotFound) {
		return p.Index <= committed
	}
	return err == nil && entry.Term >= p.Term
}
