package consensus

import (
	"sync"

	"github.com/hashicorp/raft"
)

// MatchIndex records how much of this leader's log each peer has: matchIndex in the Raft paper,
// figure 2, which raft does not export. It is safe for concurrent use.
type MatchIndex struct {
	mu      sync.Mutex
	peers   map[raft.ServerID]Match
	unsure  map[raft.ServerID]bool   // peers that have not replied since Recheck
	epochs  map[raft.ServerID]uint64 // the number of calls to Forget
	changed chan struct{}            // closed when a match index changes; nil if no caller is waiting
}

// Match means that a peer has the log of the leader of Term up to Index.
type Match struct{ Term, Index uint64 }

// recipient is a peer between two admissions. It ties a reply to the process that got the request,
// however late the reply is recorded.
type recipient struct {
	peer  raft.ServerID
	epoch uint64
}

// recipient returns the current recipient at a peer's address. Call it before a request is sent.
func (m *MatchIndex) recipient(peer raft.ServerID) recipient {
	m.mu.Lock()
	defer m.mu.Unlock()
	return recipient{peer, m.epochs[peer]}
}

// record stores that a peer has accepted a request. It stores nothing and returns false if the peer
// has been admitted again since: the new process may lack the entries.
func (m *MatchIndex) record(from recipient, r *raft.AppendEntriesRequest) (current bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	peer := from.peer
	if from.epoch != m.epochs[peer] {
		return false
	}
	next := Match{Term: r.Term, Index: lastIndexOf(r)}
	before := m.peers[peer]
	advances := next.Term > before.Term || next.Term == before.Term && next.Index > before.Index
	if advances || m.unsure[peer] {
		m.set(peer, next)
	}
	return true
}

// voted records that a peer has replied to a vote request, and so has the given term on its disk.
//
// The reply says nothing about the peer's log, and may arrive after the peer has accepted entries
// from the winner. So it counts only if its term is new, even after [MatchIndex.Recheck].
func (m *MatchIndex) voted(from recipient, term uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	peer := from.peer
	if from.epoch == m.epochs[peer] && term > m.peers[peer].Term {
		m.set(peer, Match{Term: term})
	}
}

// set replaces a peer's match index, and wakes the callers of Changed. The caller holds mu.
func (m *MatchIndex) set(peer raft.ServerID, next Match) {
	delete(m.unsure, peer)
	if m.peers == nil {
		m.peers = map[raft.ServerID]Match{}
	}
	m.peers[peer] = next

	if m.changed != nil {
		close(m.changed)
		m.changed = nil
	}
}

// Latest returns the latest term in which a peer replied to this member as a leader or a candidate,
// and the peer's match index in that term. It returns zero if the peer has not replied since
// [MatchIndex.Recheck].
func (m *MatchIndex) Latest(peer raft.ServerID) Match {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.unsure[peer] {
		return Match{}
	}
	return m.peers[peer]
}

// Index returns the match index of a peer in a term, 0 if unknown.
func (m *MatchIndex) Index(peer raft.ServerID, term uint64) uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	if match := m.peers[peer]; match.Term == term {
		return match.Index
	}
	return 0
}

// Recheck notes that a peer's match index may belong to another data directory at the same address.
// The next AppendEntries that the peer accepts replaces the index, even with a lower one. Until
// then [MatchIndex.Index] still returns it: the index is usually right, and a leadership transfer
// must not wait for the next keep-alive.
func (m *MatchIndex) Recheck(peer raft.ServerID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, known := m.peers[peer]; !known {
		return
	}
	if m.unsure == nil {
		m.unsure = map[raft.ServerID]bool{}
	}
	m.unsure[peer] = true
}

// Forget deletes the match index of a peer that is admitted, and so may have lost its disk. Replies
// to earlier requests are ignored from now on.
func (m *MatchIndex) Forget(peer raft.ServerID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.peers, peer)
	if m.epochs == nil {
		m.epochs = map[raft.ServerID]uint64{}
	}
	m.epochs[peer]++
}

// Changed returns a channel that is closed when any match index changes.
func (m *MatchIndex) Changed() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.changed == nil {
		m.changed = make(chan struct{})
	}
	return m.changed
}
