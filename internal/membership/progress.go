package membership

import (
	"encoding/json"
	"slices"
	"sync"

	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// A member's data directory can be rolled back, by restoring a backup or a volume snapshot. The
// member may then have forgotten its votes and acknowledged entries, and cannot detect that by
// itself. So the other members record its progress, and send it back in every handshake.
//
// Progress has two parts:
//   - The start. Each run of a node increments a start number, and draws a random nonce that
//     distinguishes two runs from the same copy of a directory.
//   - The term and the last index. They grow as the node acknowledges entries: a follower that has
//     acknowledged an entry from a term's leader keeps the entry until it moves to a later term.
//
// For example, a directory is backed up during start 3, and restored after start 5. The node's next
// start has the number 4, but its peers have recorded 5, which reveals the rollback.

// isBehind reports whether a node's own progress is less than the progress that a peer has recorded
// for it. That means that the node's data directory may have been rolled back.
func isBehind(own, recorded wire.Progress) bool {
	switch {
	case recorded.Start.Number == 0 || recorded.Incarnation != own.Incarnation:
		return false // nothing recorded, or recorded for another data directory
	case recorded.Start.Number == own.Start.Number && recorded.Start != own.Start:
		return true // same start number with another nonce: two copies of the directory were started
	}
	return recorded.Start.Number > own.Start.Number || isAhead(recorded, own)
}

// isAhead reports whether a has a later term than b, or the same term and a higher index.
func isAhead(a, b wire.Progress) bool {
	return a.Term > b.Term || a.Term == b.Term && a.Index > b.Index
}

// peerProgress is the progress that a node has recorded for its peers: their latest start, term and
// log index. Handshakes return it to each peer, which can then detect a rollback of its disk. The
// zero value is empty. It is safe for concurrent use.
type peerProgress struct {
	mu      sync.Mutex
	members map[string]wire.Progress // by address
	changed bool                     // since the last encode
}

// recordStart records a start (the number and nonce of a process) of the node at address, and
// reports whether that start is new. incarnation is the ID of the node's data directory; a new ID
// discards the earlier record.
func (p *peerProgress) recordStart(address string, incarnation wire.Incarnation, s wire.Start) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	recorded := p.members[address]
	alreadyKnown := recorded.Incarnation == incarnation && s.Number <= recorded.Start.Number
	if notAdmitted := s.Number == 0; notAdmitted || alreadyKnown {
		return false
	}
	if recorded.Incarnation != incarnation {
		recorded = wire.Progress{Incarnation: incarnation}
	}
	recorded.Start = s
	p.set(address, recorded)
	return true
}

// recordIndex records that the node at address has durably stored the log of the given term's
// leader up to index. It ignores nodes without a recorded start.
func (p *peerProgress) recordIndex(address string, term, index uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	recorded, found := p.members[address]
	next := recorded
	next.Term, next.Index = term, index
	if found && isAhead(next, recorded) {
		p.set(address, next)
	}
}

// retain deletes the records of all nodes except members. A removed member that returns is admitted
// again.
func (p *peerProgress) retain(members []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for address := range p.members {
		if !slices.Contains(members, address) {
			delete(p.members, address)
			p.changed = true
		}
	}
}

// set replaces the record of a node. The caller holds the lock.
func (p *peerProgress) set(address string, to wire.Progress) {
	if p.members == nil {
		p.members = map[string]wire.Progress{}
	}
	p.members[address] = to
	p.changed = true
}

// of returns the recorded progress of the node at address.
func (p *peerProgress) of(address string) wire.Progress {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.members[address]
}

// encode serializes the records. It returns nil if nothing has changed since the last call.
func (p *peerProgress) encode() ([]byte, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.changed {
		return nil, nil
	}
	p.changed = false
	return json.Marshal(p.members)
}

// decode is the inverse of encode.
func (p *peerProgress) decode(b []byte) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return json.Unmarshal(b, &p.members)
}
