package membership

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// RollbackDetector detects members, including this node, whose disk was lost or rolled back. Such a
// member may have forgotten votes and acknowledged entries.
type RollbackDetector struct {
	*Member
	peers   peerProgress    // what this node has recorded for its peers
	reports progressReports // what the peers have recorded for this node
	matchMu sync.Mutex      // keeps a record from being replaced while a match index is copied into it

	// stickiness is how long after its start this node may still be bound by a promise from before
	// the restart not to vote for other candidates (leader stickiness).
	stickiness time.Duration

	saveDue          chan struct{} // signaled when peers should be saved
	suspected        chan struct{} // signaled when a peer has recorded more progress than this node has
	needsReadmission chan struct{} // signaled when the node needs readmission after a rollback
}

// ownProgress returns this node's progress: the ID of its data directory, its current start, its
// term and its last index on disk. known is false before raft has started, and while the disk is
// unreadable.
func (m *RollbackDetector) ownProgress() (p wire.Progress, known bool) {
	last, err := m.lastIndex()
	term := m.config.Raft.CurrentTerm() // read last: a later term may have truncated the log
	p = wire.Progress{Incarnation: m.Identity().Incarnation, Start: m.thisStart, Term: term, Index: last}
	return p, term > 0 && err == nil
}

// suspectRollback is called when a peer has recorded more progress for this node than the node has
// on disk. It keeps the node out of Raft until watchSuspicions has found the cause.
//
// It does nothing once the node has seen a commit since its start. By then a majority has committed
// an entry with the node in its current state, so it is too late. If committed entries were lost, a
// node that applied them detects the loss when it compares its log with the leader's.
// suspectRollback also does nothing if there are no other voters to readmit the node.
func (m *RollbackDetector) suspectRollback(peer string) {
	if m.config.Raft.CommitIndex() == 0 && m.hasOtherVoters() && m.admission.suspend(peer) {
		syncutil.Signal(m.suspected)
	}
}

// watchSuspicions resolves the suspensions from suspectRollback. If the peer has applied different
// entries than this node, a majority has moved on without the progress that the peer recorded, and
// the peer's report is ignored. Otherwise this node's data directory was rolled back.
func (m *RollbackDetector) watchSuspicions(ctx context.Context) {
	for {
		select {
		case <-m.suspected:
		case <-ctx.Done():
			return
		}

		for _, peer := range m.admission.suspendingPeers() {
			// A commit index above 0 means that it is too late to revoke; see suspectRollback.
			if !m.contradicts(ctx, peer) && m.config.Raft.CommitIndex() == 0 {
				m.markRolledBack(peer)
			}
			m.admission.resume(peer)
		}
	}
}

// markRolledBack handles a rollback of this node's data directory, which peer has revealed. It
// revokes the node's admission and gives the directory a new ID (incarnation), as if the node had
// lost its disk; see admission. The node keeps its log and state, which are part of the cluster's
// committed history.
func (m *RollbackDetector) markRolledBack(peer string) {
	id := datadir.NewIdentity(m.config.Address, "") // used only for its new random incarnation
	if !m.admission.revoke(incarnationOf(id)) {
		return
	}

	m.config.Node.Warn(fmt.Errorf("%w: %s has recorded a longer log for this node", errs.ErrRolledBack, peer),
		"data directory was rolled back; not taking part in Raft until readmitted")

	if err := m.config.Directory.Update(func(i *datadir.Identity) {
		i.Incarnation = id.Incarnation
		i.AdmittedTerm, i.AdmittedIndex = 0, 0
		i.RolledBack = true
	}); err != nil {
		m.config.Node.Fail(fmt.Errorf("record that the data directory was rolled back: %w", err))
		return
	}
	syncutil.Signal(m.needsReadmission)
}

func (m *RollbackDetector) hasOtherVoters() bool {
	return len(without(voters(m.config.Raft.Servers()), m.config.Address)) > 0
}

// progressSaveInterval is how often the peers' progress is written to disk. Unsaved progress is
// lost only if this process exits.
const progressSaveInterval = 10 * time.Second

// watchRollback contacts the other members once, to learn the progress that they have recorded for
// this node. It then keeps saving their progress, and gets this node readmitted if its data
// directory was rolled back.
func (m *RollbackDetector) watchRollback(ctx context.Context) {
	if m.RolledBack() {
		syncutil.Signal(m.needsReadmission)
	} else if m.hasOtherVoters() {
		_, _ = m.Bootstrapper.askPeers(ctx) // the handshakes carry the recorded progress
	}

	stickinessExpired := time.After(m.stickiness)
	tick := time.NewTimer(time.Second) // later ticks are progressSaveInterval apart
	defer tick.Stop()

	for {
		select {
		case <-m.needsReadmission:
			m.seekReadmission(ctx)
		case <-stickinessExpired:
			// No lease from before the restart can be active any more. The next start only needs to
			// withhold its votes for the current HeartbeatTimeout, even if an earlier one was
			// longer.
			err := m.config.Directory.Update(func(i *datadir.Identity) { i.Stickiness = m.config.HeartbeatTimeout })
			if err != nil {
				m.config.Node.Warn(err, "cannot record the heartbeat timeout in the data directory")
			}
		case <-m.clusterIDSet:
			m.collectPeerStarts(ctx)
		case <-m.saveDue:
			m.SaveProgress()
		case <-tick.C:
			m.collectPeerStarts(ctx)
			m.SaveProgress()
			tick.Reset(progressSaveInterval)
		case <-ctx.Done():
			return
		}
	}
}

// keyPeers is the key of the peers' progress in the log's stable store.
var keyPeers = []byte("Members")

// loadPeers reads the peers' progress that SaveProgress has written.
func (m *RollbackDetector) loadPeers() error {
	saved, err := m.config.Log.Note(keyPeers)
	if err != nil || len(saved) == 0 {
		return err
	}
	if err := m.peers.decode(saved); err != nil {
		return fmt.Errorf("%w: the recorded progress of other members: %w", errs.ErrCorrupt, err)
	}
	return nil
}

// SaveProgress writes the other members' progress to disk. It uses the commit index for the leader,
// and the match index for followers.
func (m *RollbackDetector) SaveProgress() {
	r := m.config.Raft
	leader, term := r.LatestLeader()
	committed := r.CommitIndex()
	// read last: the leader of term may lack entries committed in a later term
	if leader != "" && r.CurrentTerm() == term {
		m.peers.recordIndex(leader, term, committed)
	}

	members := addresses(r.Servers())
	for _, peer := range members {
		m.recordMatch(peer)
	}
	if len(members) > 0 {
		m.peers.retain(members)
	}

	encoded, err := m.peers.encode()
	if err == nil && encoded != nil {
		err = m.config.Log.SetNote(keyPeers, encoded)
	}
	if err != nil {
		m.config.Node.Warn(err, "cannot record the progress of other members")
	}
}

// recordMatch copies a peer's match index into its recorded progress.
func (m *RollbackDetector) recordMatch(peer string) {
	m.matchMu.Lock()
	defer m.matchMu.Unlock()
	term, index := m.config.Raft.Match(peer)
	m.peers.recordIndex(peer, term, index)
}

// seekReadmission requests admission after a rollback. It returns when the node is readmitted, when
// the node turns out to have been removed, or when ctx is done.
func (m *RollbackDetector) seekReadmission(ctx context.Context) {
	for try := 0; !m.Admitted(); try++ {
		answers, _ := m.Bootstrapper.askPeers(ctx)
		// A node that has moved is still listed under its old address, and so is not removed.
		if s, err := m.requestStatus(ctx, answers, m.Identity()); err == nil && !s.Member && m.movedFrom() == "" {
			m.Expel(errs.ErrNodeRemoved)
			return
		}

		problem := quorumLost(m.Hello(), answers)
		if problem == nil {
			problem = m.Bootstrapper.tryAdmission(ctx, answers)
		}
		if problem != nil {
			problem = fmt.Errorf("%w: %w", errs.ErrRolledBack, problem)
			// Warn only when the problem first appears.
			if m.Bootstrapper.Problem() == nil {
				m.config.Node.Warn(problem, "no member can readmit this node")
			}
		}

		m.Bootstrapper.setProblem(problem, answers)
		if m.Bootstrapper.pause(ctx, try) != nil {
			return
		}
	}
	m.Bootstrapper.setProblem(nil, nil)
}

// ProgressOf returns the progress that this node has recorded for another member.
func (m *RollbackDetector) ProgressOf(address string) wire.Progress { return m.peers.of(address) }
