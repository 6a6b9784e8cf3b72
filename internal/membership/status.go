package membership

import (
	"context"
	"errors"
	"time"

	"fmt"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// Status is the committed membership status of a process, as of a log index.
type Status struct {
	Member   bool // the process's address is in the member list
	Replaced bool // another process has since been admitted at that address
	Index    uint64
}

// expulsion returns why a process that was admitted at the given index must stop:
// [errs.ErrNodeReplaced], [errs.ErrNodeRemoved], or nil. A status from before the admission does
// not count as a removal: at that time the address may not have been added yet, or may have
// belonged to a removed member.
func (s Status) expulsion(admittedIndex uint64) error {
	switch {
	case s.Replaced:
		return errs.ErrNodeReplaced
	case !s.Member && s.Index > admittedIndex:
		return errs.ErrNodeRemoved
	}
	return nil
}

// Applied is called when the applied membership has changed. It does not block.
func (m *Member) Applied() { syncutil.Signal(m.applied) }

// watchStatus detects that the node is no longer a member. It checks each applied membership
// change. It also asks the other nodes after a notice from the leader, and after a prolonged time
// without a leader.
func (m *Member) watchStatus(ctx context.Context) {
	m.checkState() // covers changes applied before this call
	ticker := time.NewTicker(2 * m.config.ElectionTimeout)
	defer ticker.Stop()
	wasLeaderless := false
	for {
		askPeers := false
		select {
		case <-m.applied:
			m.checkState()
		case <-m.Bootstrapper.notices:
			askPeers = true
		case <-ticker.C:
			m.forgetLeaving()
			leaderless := m.config.Raft.Leader() == ""
			askPeers = wasLeaderless && leaderless // two ticks without a leader
			wasLeaderless = leaderless
		case <-ctx.Done():
			return
		}

		if askPeers && m.isRemovable() {
			m.checkWithPeers(ctx)
		}
	}
}

// checkState checks the node's status against its own applied state. It stops the node if that
// state shows it as removed or replaced.
func (m *Member) checkState() {
	m.finishMove()
	me := m.Identity()
	members := m.config.State.Members()
	_, member := members.Find(m.config.Address)
	replaced := m.RollbackDetector.replacedInState(m.config.Address, me)
	m.expelIfDue(me, Status{Member: member, Replaced: replaced, Index: members.Index})
}

// checkWithPeers asks another node whether this process is still a member, and stops the node if it
// was removed or replaced. It also stores the peers' replies for WaitingFor.
func (m *Member) checkWithPeers(ctx context.Context) {
	answers, _ := m.Bootstrapper.askPeers(ctx)

	m.Bootstrapper.mu.Lock()
	m.Bootstrapper.answers = answers
	m.Bootstrapper.answeredAt = time.Now()
	m.Bootstrapper.mu.Unlock()

	m.checkStatus(ctx, answers)
}

// checkStatus asks the leader that the peers' replies name whether this process is still a member,
// and stops the node if it was removed or replaced. It reports whether the request was answered.
func (m *Member) checkStatus(ctx context.Context, answers []Hello) (answered bool) {
	me := m.Identity()
	s, err := m.requestStatus(ctx, answers, me)
	if err != nil {
		m.config.Logger.Debug("cannot check whether this node is still a member", "err", err)
		return false
	}

	m.expelIfDue(me, s)
	return true
}

// expelIfDue stops the node if s says that it was removed or replaced. me is the process that s
// refers to. It does nothing if the node's identity has changed since, through a readmission or a
// detected rollback.
func (m *Member) expelIfDue(me wire.Identity, s Status) {
	if why := s.expulsion(me.Index); why != nil && m.isRemovable() && me == m.Identity() {
		m.Expel(why)
	}
}

// ConfirmMembership reports whether the leader confirms that this process is a member. It is false
// if no leader replies.
func (m *Member) ConfirmMembership(ctx context.Context) bool {
	leader := m.config.Raft.Leader()
	if leader == m.config.Address {
		return true // a leader hands over before it is removed
	}
	s, err := m.requestStatus(ctx, []Hello{{Leader: leader}}, m.Identity())
	return err == nil && s.Member && !s.Replaced
}

// requestStatus requests this process's status from a node that statusSource picks from the
// replies.
func (m *Member) requestStatus(ctx context.Context, answers []Hello, me wire.Identity) (Status, error) {
	peer := statusSource(m.config.Address, m.config.Raft.Leader(), answers)
	if peer == "" {
		return Status{}, errs.ErrNoLeader
	}

	ctx, cancel := sched.WithTimeout(ctx, m.config.RPCTimeout)
	defer cancel()
	return m.config.Network.Status(ctx, peer, Process{Address: m.config.Address, Identity: me})
}

// statusSource returns the node to ask for the status of the process at self, or "" if no node
// qualifies. Normally that is the leader that the replies name. The replies may name self although
// this process is not the leader. The leader is then a process that replaced this process, and
// cannot be reached from here, so statusSource returns one of its followers.
func statusSource(self, ownLeader string, answers []Hello) string {
	follower := ""
	for _, h := range answers {
		switch {
		case h.Leader != "" && h.Leader != self:
			return h.Leader
		case h.Leader == self && ownLeader != self:
			follower = h.Address
		}
	}
	return follower
}

// StatusOf handles a status request: it returns whether the process p is still a member, by a
// linearizable read.
func (m *Member) StatusOf(ctx context.Context, p Process) (Status, error) {
	index, err := m.config.Raft.ReadApplied(ctx)
	if err != nil {
		return Status{}, err
	}
	_, member := m.config.State.Members().Find(p.Address)
	return Status{
		Member:   member,
		Replaced: m.RollbackDetector.replacedInState(p.Address, p.Identity),
		Index:    index,
	}, nil
}

// Expel stops a node that is no longer a member. why is [errs.ErrNodeRemoved] or
// [errs.ErrNodeReplaced].
func (m *Member) Expel(why error) {
	if m.config.Node.Failed() {
		return
	}

	if errors.Is(why, errs.ErrNodeReplaced) {
		why = fmt.Errorf(
			"%w: the cluster has admitted a process with an empty data directory here, as after a start without the volume, "+
				"so this directory is out of date; stop that process if it still runs, move this directory away and restart the node, "+
				"which then gets the data from the other members", why)
	}

	gone := datadir.Removed
	if m.leaving.Load() {
		gone = datadir.Left
	}
	if err := m.recordGone(gone); err != nil {
		why = errors.Join(why, err)
	}

	m.config.Node.Removed()
	m.config.Node.Fail(why)
}
