package membership

import (
	"errors"
	"fmt"
	"sync"

	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// Restoring a VM snapshot rolls back a member's memory together with its disk. The process keeps
// running, but has forgotten its later votes and acknowledged entries. There is no restart, so the
// start number cannot reveal the rollback as it does for a restored disk (see progress.go). But
// connections do not survive the restore, and peers report the member's recorded progress in the
// next handshake. A member that finds itself behind that progress marks its data directory as
// rolled back, and stops.

// progressReports holds the progress that each peer has reported for this process. The zero value
// is empty. It is safe for concurrent use.
type progressReports struct {
	mu     sync.Mutex
	byPeer map[string]wire.Progress // by address
}

// record records a peer's report, and returns the most advanced of the peer's earlier reports.
// known is false for the peer's first report.
func (r *progressReports) record(peer string, p wire.Progress) (before wire.Progress, known bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	before, known = r.byPeer[peer]
	if known && !isAhead(p, before) {
		return before, known
	}

	if r.byPeer == nil {
		r.byPeer = map[string]wire.Progress{}
	}
	r.byPeer[peer] = p
	return before, known
}

var errMemoryRolledBack = errors.New("the memory of this process was rolled back, for example by restoring a VM snapshot")

// stopIfMemoryRolledBack stops this node if a peer has recorded progress (a term and a log index)
// that this very process made and has since lost, as after the restore of a VM snapshot.
//
// A report counts only if it is ahead of the peer's earlier reports. The first report can predate
// this process, and refer to a history that a majority has since replaced. The first process on a
// data directory has no predecessor, and compares a first report with its admission instead. A
// peer's stored progress may credit it with the entries of a removed member at the same address.
func (m *RollbackDetector) stopIfMemoryRolledBack(peer string, recorded wire.Progress) {
	before, known := m.reports.record(peer, recorded)
	id := m.Identity()
	if firstProcess := m.thisStart.Number == 1; firstProcess && !known {
		before, known = wire.Progress{Term: id.Term, Index: id.Index}, true
	}

	r := m.config.Raft
	own := wire.Progress{Index: r.LastIndex()}
	own.Term = r.CurrentTerm() // read last: a later term may have truncated the log
	if !known || r.CommitIndex() == 0 {
		// After a restart, a peer's first report is only a baseline. Until this node has seen a
		// commit, suspectRollback handles a peer that has recorded more progress.
		return
	}

	aboutThisProcess := recorded.Incarnation == id.Incarnation && recorded.Start == m.thisStart
	progressLost := isAhead(recorded, before) && isAhead(recorded, own)
	if !aboutThisProcess || !progressLost {
		return
	}
	if !m.Admitted() {
		return
	}

	// Revoke the admission immediately, since the peer may be a candidate.
	if m.hasOtherVoters() {
		m.markRolledBack(peer) // durably, since the peer may be down at the next start
	} else {
		m.admission.revoke(id.Incarnation) // until the next start: no voter could readmit the node
	}
	m.config.Node.Fail(fmt.Errorf("%w: %s has seen entry %d of term %d in its log, which ends at %d in term %d",
		errMemoryRolledBack, peer, recorded.Index, recorded.Term, own.Index, own.Term))
}
