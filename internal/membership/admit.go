package membership

import (
	"context"
	"errors"
	"fmt"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// Process identifies a process that runs at a member's address, in a request for admission or
// status.
type Process struct {
	Address  string
	Identity wire.Identity
	Cluster  wire.ClusterID // the cluster that the process wants to be admitted to
}

// Admission is a leader's notice that it has admitted a process. Entry is the end of the leader's
// log after the admission entry was committed.
type Admission struct {
	Process Process
	Entry   storage.Position
}

// Offer records an unsolicited admission. A leader sends one if this node cannot connect to the
// leader to request admission.
func (m *Bootstrapper) Offer(a Admission) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.offered = a
}

// latestOffer returns the latest admission that was passed to Offer, or zero.
func (m *Bootstrapper) latestOffer() Admission {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.offered
}

// seekAdmission asks the leader to admit this process. After a nil result, the node may take part
// in Raft. answers holds the peers' replies to hello requests, which name the leader.
func (m *Bootstrapper) seekAdmission(ctx context.Context, answers []Hello) error {
	leader, cluster, err := admittingLeader(m.config.Address, answers)
	if err != nil {
		return err
	}

	ctx, cancel := sched.WithTimeout(ctx, m.config.RPCTimeout)
	defer cancel()
	self := Process{Address: m.config.Address, Identity: m.Identity(), Cluster: cluster}
	entry, err := m.config.Network.Admit(ctx, leader, self)
	// If this node cannot connect to the leader, use an admission that the leader has sent unasked.
	if offer := m.latestOffer(); errors.Is(err, errs.ErrUnreachable) && offer.Process == self {
		entry, err = offer.Entry, nil
	}
	if err != nil {
		return fmt.Errorf("ask %s: %w", leader, err)
	}

	if err := m.recordAdmission(cluster, entry, answers); err != nil {
		// Do not retry: each attempt adds an entry to the cluster's log.
		err = fmt.Errorf("record the admission: %w", err)
		m.config.Node.Fail(err)
		return err
	}

	m.admission.grant(entry)
	m.config.Node.Changed()
	m.config.Logger.Info("admitted", "leader", leader, "term", entry.Term, "index", entry.Index)
	return nil
}

// recordAdmission stores the admission durably. From then on the node cannot belong to any other
// cluster, even one that lists its address.
func (m *Bootstrapper) recordAdmission(cluster wire.ClusterID, entry storage.Position, answers []Hello) error {
	if err := m.SetClusterID(cluster[:]); err != nil {
		return err
	}
	former, _ := m.config.State.Admitted(m.config.Address)
	return m.config.Directory.Update(func(i *datadir.Identity) {
		i.AdmittedTerm, i.AdmittedIndex, i.FormerAdmission = entry.Term, entry.Index, former.Index
		i.Gone = ""          // the node is a member again, if it had left or was removed
		i.RolledBack = false // a rolled-back node is now readmitted
		inheritAncestors(i, cluster, answers)
	})
}

// inheritAncestors records the ancestors that the members of a cluster report, so that they outlive
// the node that was recovered or restored.
func inheritAncestors(id *datadir.Identity, cluster wire.ClusterID, answers []Hello) {
	for _, h := range answers {
		if h.Cluster == cluster {
			id.AddAncestors(h.Ancestors...)
			id.AddRecoveries(h.RecoveredFrom...)
		}
	}
}

// admittingLeader returns the leader that can admit the node at address, and that leader's cluster
// ID. It uses the reply of a member whose configuration lists the node. It returns an error while
// the cluster has no ID, because the node could not record which cluster it belongs to.
func admittingLeader(address string, answers []Hello) (leader string, cluster wire.ClusterID, err error) {
	for _, h := range answers {
		switch {
		case h.Leader == "" || !h.lists(address): // try the next reply
		case h.Cluster.IsZero():
			return "", cluster, fmt.Errorf("%w: the cluster has no id yet", errs.ErrNoLeader)
		default:
			return h.Leader, h.Cluster, nil
		}
	}
	return "", cluster, errs.ErrNoLeader
}
