package membership

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// Leaving reports whether the node has asked to be removed.
func (m *Member) Leaving() bool { return m.leaving.Load() }

// SetLeaving sets whether the node has asked to be removed.
func (m *Member) SetLeaving(leaving bool) { m.leaving.Store(leaving) }

// LeavesOnStop reports whether [Member.LeaveOnStop] has been called.
func (m *Member) LeavesOnStop() bool { return m.stopping.Load() }

// LeaveOnStop removes the node from the cluster before it stops. It calls remove to send the
// request to the leader. errRefused is the error with which the leader rejects the removal; the
// node then remains a member. After any other error, the outcome is unknown until the node's next
// start.
//
// The intent to leave is stored first, because the reply may be lost. If all members stop at once,
// the last members have no quorum. LeaveOnStop therefore gives up when there has been no leader for
// as long as an election can take.
func (m *Member) LeaveOnStop(ctx context.Context, remove func(context.Context) error, errRefused error) error {
	ctx, cancel := m.whileLeaderKnown(ctx)
	defer cancel()
	m.stopping.Store(true)
	if err := m.recordGone(datadir.Leaving); err != nil {
		return err
	}
	m.leaving.Store(true)
	err := remove(ctx)
	switch {
	case err == nil:
		err = m.recordGone(datadir.Left)
		m.config.Node.Removed()
	case errors.Is(err, errRefused):
		err = errors.Join(err, m.recordGone("")) // clear the stored intent to leave
	}
	return err
}

// errLeaderless is the cause with which whileLeaderKnown cancels its context.
var errLeaderless = fmt.Errorf("%w for a full election period: the others may be stopping too", errs.ErrNoLeader)

// whileLeaderKnown returns a context that is canceled when there has been no leader for as long as
// an election can take.
//
// A new term restarts the wait. Only a transfer or a majority of pre-votes begins one, so the cluster
// had a quorum. Its leader may have handed over again between two samples.
func (m *Member) whileLeaderKnown(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	timeout := 2*m.config.HeartbeatTimeout + m.config.ElectionTimeout
	var watch sync.WaitGroup
	watch.Go(func() {
		quorumSeenAt, lastTerm := time.Now(), m.config.Raft.CurrentTerm()
		for range syncutil.Every(ctx, timeout/10) {
			term := m.config.Raft.CurrentTerm()
			if m.config.Raft.Leader() != "" || term != lastTerm {
				quorumSeenAt, lastTerm = time.Now(), term
			} else if time.Since(quorumSeenAt) >= timeout {
				cancel(errLeaderless)
			}
		}
	})
	return ctx, func() { cancel(nil); watch.Wait() }
}

// forgetLeaving clears a stored intent to leave from before the last restart, once the node has a
// leader and finds that it is still a member.
func (m *Member) forgetLeaving() {
	// Gone is the stored reason why the node is no longer a member. Leaving means that the outcome
	// of its request to leave is unknown.
	intentFromEarlierRun := m.config.Directory.Identity().Gone == datadir.Leaving && !m.stopping.Load()
	if !intentFromEarlierRun || m.config.Raft.Leader() == "" || !m.IsMember() {
		return
	}
	if err := m.recordGone(""); err != nil {
		m.config.Node.Warn(err, "cannot record that the node remains a member")
		return
	}
	m.leaving.Store(false)
}

// recordGone durably stores why the node is no longer a member: datadir.Leaving, Left or Removed.
// "" means that it is a member.
func (m *Member) recordGone(reason string) error {
	return m.config.Directory.Update(func(i *datadir.Identity) {
		i.Gone = reason
		if reason == datadir.Removed || reason == datadir.Left {
			i.RolledBack = false // the node can only return as a new member
		}
	})
}
