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
	unsure  map[raft.ServerID]bool // peers that have not replied since Recheck
	changed chan struct{}          // closed when a match index changes; nil if no caller is waiting
}

// Match means that a peer has the log of the leader of Term up to Index.
type Match struct{ Term, Index uint64 }

// record stores that a peer has accepted a request.
func (m *MatchIndex) record(peer raft.ServerID, r *raft.AppendEntriesRequest) {
	m.mu.Lock()
	defer m.mu.Unlock()
	next := Match{Term: r.Term, Index: r.PrevLogEntry + uint64(len(r.Entries))}
	before := m.peers[peer]
	advances := next.Term > before.Term || next.Term == before.Term && next.Index > before.Index
	if !advances && !m.unsure[peer] {
		return
	}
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

// voted records that a peer has replied to a vote request, and so has the given term on its disk.
func (m *MatchIndex) voted(peer raft.ServerID, term uint64) {
	m.record(peer, &raft.AppendEntriesRequest{Term: term}) // match index 0 in that term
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
// The peer's next reply replaces the index, even with a lower one. Until then [MatchIndex.Index]
// still returns it: the index is usually right, and a leadership transfer must not wait for the
// next keep-alive.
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

// Forget deletes the match index of a peer that is admitted, and so may have lost its disk.
func (m *MatchIndex) Forget(peer raft.ServerID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.peers, peer)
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
