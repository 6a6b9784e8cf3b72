package membership

import (
	"context"
	"time"

	"maps"
	"slices"

	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// Self implements rpc.Node. It returns the cluster ID and identity that this node sends in
// handshakes.
func (m *RollbackDetector) Self() rpc.HandshakeID {
	return rpc.HandshakeID{ClusterID: m.config.Cluster.Known(), Identity: m.Identity()}
}

// Greeting implements rpc.Node. It returns the handshake data for a peer: how long this node
// refuses votes after a leader's request (stickiness), the number and nonce of this node's latest
// start, and the progress that it has recorded for the peer. A node whose log has diverged from the
// cluster's omits the progress, because it refers to a log that the cluster no longer has.
func (m *RollbackDetector) Greeting(peer string) wire.Greeting {
	g := wire.Greeting{Stickiness: uint64(m.config.HeartbeatTimeout), Start: m.admittedStart()}
	if m.config.Directory.Identity().Diverged == 0 {
		m.recordMatch(peer) // bring the record up to the current match index
		g.Recalled = m.peers.of(peer)
	}
	return g
}

// PrefaceReceived implements rpc.Node. p is the handshake message of a peer that connects, and
// reply is this node's reply. A peer that opens a Raft or snapshot connection regards this node as
// a member. That tells a wiped node which cluster to ask for admission, and reveals another cluster
// that lists this node's address.
func (m *RollbackDetector) PrefaceReceived(p wire.Preface, reply wire.PrefaceReply) {
	if rpc.CallsAsMember(p, m.config.Address) && p.ClusterID != reply.ClusterID {
		m.Bootstrapper.recordCaller(p.From)
	}

	switch {
	case p.Kind != wire.KindRaft && p.Kind != wire.KindSnapshot: // implies no membership
	case reply.Refused == wire.Accepted && p.Kind == wire.KindRaft:
		// The caller regards this node as a member. If this node is waiting to be added and has no
		// Join, it has lost its disk, and must ask the caller's cluster for admission.
		if m.Waiting() && !m.config.joins() {
			m.Bootstrapper.Notice(p.From)
		}
		m.recordUnlistedCaller(p.From)
	case reply.Refused == wire.RefusedCluster && !reply.ClusterID.IsZero():
		// This node has a cluster ID, and the peer has sent another ID or none.
		m.Bootstrapper.recordClaim(p.From, p.ClusterID)
	}
}

// PeerConnected implements rpc.Node. It compares this node's progress with the progress that the
// peer has recorded for it (g.Recalled), to detect a rollback of this node. It also records the
// peer's latest start (see recordPeerStart) and, if this node dialed, the peer's leader stickiness.
func (m *RollbackDetector) PeerConnected(peer string, remote rpc.HandshakeID, g wire.Greeting, dialled bool) {
	if dialled {
		m.config.Raft.SetPeerStickiness(peer, time.Duration(g.Stickiness))
	}
	// Recorded progress is comparable only within one cluster.
	if remote.ClusterID.IsZero() || remote.ClusterID != m.config.Cluster.Known() {
		return
	}
	if own, known := m.ownProgress(); known && isBehind(own, g.Recalled) {
		m.suspectRollback(peer)
	}
	m.stopIfMemoryRolledBack(peer, g.Recalled)
	if !m.Replaced(peer, remote) {
		m.recordPeerStart(peer, remote.Identity.Incarnation, g.Start)
	}
}

// recordPeerStart records a peer's incarnation, which is the random ID of its data directory, and
// its start, which identifies its current process on that directory. A later handshake returns both
// to the peer, so that it can detect a rollback of its disk; see progress.go. A new start is saved
// to disk soon.
func (m *RollbackDetector) recordPeerStart(peer string, incarnation wire.Incarnation, start wire.Start) {
	m.matchMu.Lock()
	defer m.matchMu.Unlock()
	// A record holds only replies that arrived after it was created. Match indexes are kept by
	// address, so an earlier reply may be from another data directory, such as a removed member's.
	newRecord := m.peers.of(peer).Incarnation != incarnation
	if peerIsAdmitted := start.Number > 0; peerIsAdmitted && newRecord {
		m.config.Raft.RecheckMatch(peer)
	}
	if m.peers.recordStart(peer, incarnation, start) {
		syncutil.Signal(m.saveDue)
	}
}

// IncarnationChanged reports whether this node has recorded another incarnation (data directory ID)
// for the peer. If so, the peer's data directory has since been lost or rolled back.
func (m *RollbackDetector) IncarnationChanged(peer string, incarnation wire.Incarnation) bool {
	recorded := m.peers.of(peer)
	return recorded.Start.Number > 0 && recorded.Incarnation != incarnation
}

// collectPeerStarts asks the voters for which no start (the number and nonce of a process) is
// recorded yet; see recordPeerStart. A handshake normally reports the start, unless the member was
// not admitted yet, or the cluster had no ID.
//
// It does nothing until the cluster has an ID. Until then, an initial member that loses its data
// may bootstrap the same cluster again with a new data directory; see hasLostData.
func (m *RollbackDetector) collectPeerStarts(ctx context.Context) {
	if m.config.Cluster.Known().IsZero() {
		return
	}
	for _, peer := range voters(m.config.Raft.Servers()) {
		if peer == m.config.Address || m.peers.of(peer).Start.Number > 0 {
			continue
		}
		if h, err := m.Bootstrapper.requestHello(ctx, peer); err == nil && h.lists(m.config.Address) {
			m.recordPeerStart(peer, h.Incarnation, h.Start)
		}
	}
}

// SelfOf returns the handshake identity of the member that owns a data directory. It is for
// connections that are opened before the member has started.
func SelfOf(id datadir.Identity) (rpc.HandshakeID, error) {
	cluster, err := wire.ParseClusterID(id.ClusterID)
	identity := wire.Identity{Incarnation: incarnationOf(id), Term: id.AdmittedTerm, Index: id.AdmittedIndex}
	return rpc.HandshakeID{ClusterID: cluster, Identity: identity}, err
}

// KnownPeers returns the member addresses that a node has recorded in Raft's stable store. It is a
// fallback for when the state store is unreadable.
func KnownPeers(log *raftlog.Log) []string {
	var peers peerProgress
	if saved, err := log.Note(keyPeers); err != nil || peers.decode(saved) != nil {
		return nil
	}
	return slices.Collect(maps.Keys(peers.members))
}
