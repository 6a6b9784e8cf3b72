package consensus

import (
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

// member adapts a [Raft] to the [Member] interface of the transport.
type member struct{ r *Raft }

func (m member) Term() uint64             { return m.r.CurrentTerm() }
func (m member) Permit(request any) error { return m.r.config.Node.Permit(request) }
func (m member) Stays() bool              { return m.r.config.Node.Stays() }

// MayCampaign returns an error if the node forbids campaigning, or its disk is stalled.
func (m member) MayCampaign() error { return errors.Join(m.r.config.Node.MayCampaign(), m.r.stalled()) }

func (m member) MayFollow(ctx context.Context, leader string, term uint64) error {
	return m.r.config.Node.MayFollow(ctx, leader, term)
}

func (m member) Leader() raft.ServerAddress {
	instance := m.r.raft.Load()
	if instance == nil {
		return ""
	}
	return raft.ServerAddress(leaderOf(instance, m.r.config.Self))
}

// Voter returns the first voter of the configuration. It returns "" if there is none, or while the
// node has no cluster ID.
func (m member) Voter() raft.ServerID {
	if !m.r.config.Node.InCluster() {
		return ""
	}
	for _, s := range m.r.Servers() {
		if s.Suffrage == raft.Voter {
			return s.ID
		}
	}
	return ""
}

// MayWait reports whether this member still leads the term, and the peer is still a member.
func (m member) MayWait(peer raft.ServerID, term uint64) bool {
	_, known := Find(m.r.Servers(), string(peer))
	return known && m.r.leadsIn(term)
}

// MayLead returns an error if this member has failed, is not admitted to the cluster, has given up
// this term by stepping aside, or has a hung disk. Its heartbeats would prevent the
// election of another leader, and raft sends heartbeats even if it cannot read its log. Without
// heartbeats, raft steps down after its lease timeout, and the waiting callers get a reply.
//
// MayLead also returns an error if this member has stepped down, or leads a different term. For a
// short time after such a change, raft keeps sending heartbeats. It also keeps sending entries to a
// removed or unresponsive member, up to an index that it chose earlier. It reads these entries from
// the log, which a new leader may have overwritten by then. A follower could assemble pieces of the
// two logs into a log that no leader ever had.
//
// The transport calls MayLead after raft has read the entries. If this member still leads the term
// at that point, no other leader has written to the log.
func (m member) MayLead(term uint64) error {
	if !m.r.leadsIn(term) {
		return fmt.Errorf("%w: the term was %d", ErrDeposed, term)
	}
	if m.r.steppedAsideIn.Load() == term {
		return errSteppedAside
	}
	if err := m.r.config.Node.MayLead(); err != nil {
		return err
	}
	return m.r.stalled()
}
