package membership

import (
	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// isReplaced reports whether process was replaced by admitted, the last process known to be
// admitted at the same address. A process with a later admission is not replaced: this node may be
// behind, and must not reject the leader that could bring it up to date.
func isReplaced(process, admitted wire.Identity) bool {
	return admitted.Incarnation != process.Incarnation && !process.Later(admitted)
}

// Replaced implements rpc.Node. It reports whether the process at address has lost its data, or was
// replaced by a newer process according to the state store or the Raft log.
func (m *RollbackDetector) Replaced(address string, process rpc.HandshakeID) bool {
	admitted, known := m.latestAdmission(address)
	return known && isReplaced(process.Identity, admitted) || m.hasLostData(address, process)
}

// latestAdmission returns the process at address with the latest admission, if there is one.
func (m *RollbackDetector) latestAdmission(address string) (wire.Identity, bool) {
	admitted, known := m.admittedAt(address)
	// The Fence also knows admission entries that are in the log, but not applied yet.
	if logged, found := m.config.Fence.latest(address); found && (!known || logged.Later(admitted)) {
		admitted, known = logged, true
	}
	return admitted, known
}

// hasOtherDirectory reports whether the node that sent h is known to have another data directory
// than the member at its address. A recovery keeps the directory's ID (incarnation).
func (m *RollbackDetector) hasOtherDirectory(h Hello) bool {
	if admitted, known := m.latestAdmission(h.Address); known {
		return admitted.Incarnation != h.Incarnation
	}
	return m.IncarnationChanged(h.Address, h.Incarnation) // an initial member has no admission entry
}

// hasLostData reports whether a process has no cluster ID, and a different data directory
// (incarnation) from the member that this node has recorded at that address. The process may be
// bootstrapping a new cluster with other wiped nodes. With their votes, this node could become the
// leader although it lacks entries that they had acknowledged. Once admitted, the process has the
// cluster ID.
//
// The state store cannot provide this check, because initial members have no admission entry.
func (m *RollbackDetector) hasLostData(address string, process rpc.HandshakeID) bool {
	if m.config.Cluster.Known().IsZero() || !process.ClusterID.IsZero() {
		return false
	}
	recorded := m.peers.of(address).Incarnation
	return recorded != wire.Incarnation{} && recorded != process.Identity.Incarnation
}

// replacedInState is like Replaced, but considers only applied admissions. Unapplied log entries
// may not be committed.
func (m *RollbackDetector) replacedInState(address string, process wire.Identity) bool {
	admitted, known := m.admittedAt(address)
	return known && isReplaced(process, admitted)
}

// admittedAt returns the process at address with the latest applied admission, if there is one.
func (m *RollbackDetector) admittedAt(address string) (wire.Identity, bool) {
	a, admitted := m.config.State.Admitted(address)
	return wire.Identity{Incarnation: a.Incarnation, Term: a.Term, Index: a.Index}, admitted
}

// StopIfReplaced stops the node and returns [errs.ErrNodeReplaced] if a leader's entries admit
// another process at this node's address. Otherwise the node could store such an entry and then be
// elected.
//
// me is the result of Identity from before Permit accepted the entries. The identity changes when
// the node detects that its data directory was rolled back.
func (m *RollbackDetector) StopIfReplaced(me wire.Identity, entries []*raft.Log) error {
	for _, l := range entries {
		admitted, ok := admissionIn(l)
		if !ok || admitted.address != m.config.Address {
			continue
		}
		replacesMe := l.Index > me.Index && admitted.identity.Incarnation != me.Incarnation
		// A node that is moving may receive the admission of an earlier process at its new address.
		if replacesMe && me == m.Identity() && m.movedFrom() == "" {
			m.Expel(errs.ErrNodeReplaced)
			return errs.ErrNodeReplaced
		}
	}
	return nil
}
