package skiff

import (
	"context"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

// Leader returns the address of the leader, or "" if this node knows no leader.
func (n *Node) Leader() string {
	if n.life.Begin() != nil { // the node is not running
		return ""
	}
	defer n.life.Done()
	return n.leader()
}

func (n *Node) leader() string { return n.raft.Leader() }

// TransferLeadership makes the voter at address the leader, and returns once that voter leads. It
// can be called on any member. An empty address selects the voter that responded to the leader most
// recently. Writes wait during the transfer. If the voter neither takes over nor refuses, [LeaseReads]
// cost as much as linearizable reads until the next election.
//
// A leader normally hands over to a voter that would commit three times faster. A leader that is
// named here does not, until no other voter has looked that much faster for ten minutes.
//
// The possible errors are:
//   - [ErrNotMember] if address is not a voter.
//   - [ErrQuorum] if there is no other voter.
//   - [ErrUnreachable] if the leader has failed to reach the voter.
//   - [ErrPeerRefused] if the voter refuses, for example because it is weakened, or if a different
//     node was elected. It also means that the voter did not take over in time, as when it has only
//     just failed.
//   - [ErrNoLeader] if there was no leader before ctx was done.
func (n *Node) TransferLeadership(ctx context.Context, address string) error {
	return n.changeMembership(ctx, "transfer leadership", membership.Change{Op: membership.OpTransfer, Address: address})
}

// serveCampaign starts an election at the request of a leader that transfers its leadership, like
// Raft's TimeoutNow. The payload is the leader's term.
func (n *Node) serveCampaign(ctx context.Context, payload []byte) ([]byte, error) {
	if len(payload) != 8 { // one uint64
		return nil, protocol.ErrMalformed
	}
	if n.member.Leaving() {
		// A leaving node refuses, so the leader leaves last. Otherwise two nodes that leave at the
		// same time could pass leadership back and forth.
		return nil, fmt.Errorf("%w: %s is leaving", ErrPeerRefused, n.address)
	}
	err := n.raft.Transport.Campaign(ctx, binary.BigEndian.Uint64(payload))
	if err != nil && err == ctx.Err() {
		return nil, contextError(ctx)
	}
	return nil, err
}

// How many election timeouts a weakened node waits for the other nodes to elect a leader, before it
// campaigns itself.
const (
	weakenedElectionDelay = 4
	// steppedAsideElectionDelay applies to a leader that could not replicate. It outlasts several
	// split votes, because the cluster would commit nothing if this node won again.
	steppedAsideElectionDelay = 20
)

// Weaken keeps this node from becoming the leader, for example before maintenance. The effect lasts
// for the duration d, or until a different leader is elected after Weaken has returned. A weakened
// node starts no elections and refuses leadership transfers, but still votes and serves requests.
// If the node leads, Weaken first transfers its leadership, and returns once another node leads.
// The node emits [Weakened], and its state is [StateWeakened].
//
// A weakened node does not leave the cluster without a leader: it campaigns after four times
// [Timing.ElectionTimeout] without contact with a leader. It is therefore safe to weaken all
// followers, even if the leader then fails.
//
// A later call replaces the duration, and a d of 0 cancels the effect. In addition to the errors of
// [Node.TransferLeadership], Weaken returns:
//   - [ErrQuorum] if this node is the only voter.
//   - [ErrNotMember] if this node is not a member.
//   - [ErrNoLeader] if ctx was done before the node could determine whether it is a member.
//   - An [*OptionError] if d is negative.
func (n *Node) Weaken(ctx context.Context, d time.Duration) error {
	return n.wrapIfError(ctx, "weaken", n.weaken(ctx, d))
}

// weaken implements [Node.Weaken]: it keeps this node from leading for the duration d, and
// transfers its leadership if it leads.
func (n *Node) weaken(ctx context.Context, d time.Duration) error {
	ctx, done, err := n.life.Enter(ctx)
	if err != nil {
		return err
	}
	defer done()
	switch {
	case d < 0:
		return &OptionError{"d", fmt.Sprintf("%v is negative", d)}
	case d == 0:
		n.logger.Info("no longer weakened, on request")
		n.weakness.End(nil) // cancels any current period
		n.reporter.stateChanged()
		return nil
	}
	if err := n.awaitMembership(ctx); err != nil {
		return err
	}
	if n.raft.IsOnlyVoter() {
		return fmt.Errorf("%w: there is no other voter", ErrQuorum)
	}
	until := time.Now().Add(d)
	// Passing period to End cancels only this call's weakening, not that of a later call.
	period := n.weakness.Begin(until, weakenedElectionDelay*n.options.ElectionTimeout)
	defer n.reporter.stateChanged()
	if n.raft.State() == raft.Leader {
		if err := n.admin.HandOver(ctx); err != nil && n.raft.State() == raft.Leader {
			n.weakness.End(period) // the transfer has failed, so undo Begin
			return err
		}
	}
	n.logger.Info("weakened: this node does not campaign for a while", "for", d)
	n.emit(Weakened{Until: until})
	leader := n.leader()
	n.life.Tasks.Go(func() { n.watchWeakness(leader, until, period) })
	return nil
}

// awaitMembership returns nil if the node is a member. A node can have a leader before it has
// received the membership, so it catches up before it reports ErrNotMember.
func (n *Node) awaitMembership(ctx context.Context) error {
	if n.member.IsMember() {
		return nil
	}
	if !n.member.Waiting() { // a node that waits to be added has no cluster to catch up with
		if err := n.database.Await(ctx, protocol.LinearizableReads); err != nil {
			return err
		}
	}
	if !n.member.IsMember() {
		return fmt.Errorf("%w: %s", ErrNotMember, n.address)
	}
	return nil
}

// watchWeakness lets a weakened node (see [Node.Weaken]) lead again at the time until, or when a
// node other than oldLeader and this node is elected. period is the result of weakness.Begin. It is
// closed when this period of weakness is canceled or replaced, and watchWeakness then returns.
func (n *Node) watchWeakness(oldLeader string, until time.Time, period <-chan struct{}) {
	defer n.reporter.stateChanged()
	timer := time.NewTimer(time.Until(until))
	defer timer.Stop()
	for {
		changed := n.replica.LeaderChanged()
		if current := n.leader(); current != "" && current != oldLeader && current != n.address {
			n.weakness.End(period)
		}
		select {
		case <-changed:
		case <-timer.C:
			n.weakness.End(period)
		case <-period:
			return
		case <-n.life.Context.Done():
			return
		}
	}
}

// weakenMember executes an OpWeaken at the member that it names, which may be this node; see
// [Node.Weaken].
func (n *Node) weakenMember(ctx context.Context, c membership.Change) (err error) {
	defer matchContext(ctx, &err)
	peer, err := address.Canonical(c.Address)
	if err != nil {
		return &OptionError{"address", err.Error()}
	}
	if peer == n.address {
		return n.wrapIfError(ctx, "weaken", n.weakenOnce(ctx, c))
	}
	ctx, done, err := n.life.Enter(ctx)
	if err != nil {
		return n.wrap("weaken "+peer, nil, err)
	}
	defer done()
	err = n.sendWeaken(ctx, peer, c)
	return n.wrapIfError(context.Background(), "weaken "+peer, err) // the deferred matchContext handles ctx
}

// sendWeaken sends an OpWeaken to another node. A node before 0.15.0 gets it without its call ID.
func (n *Node) sendWeaken(ctx context.Context, peer string, c membership.Change) error {
	payload, err := c.Encode()
	if err != nil {
		return err
	}
	err = n.replica.Notify(ctx, peer, protocol.MethodWeakenOnce, payload)
	if !protocol.IsUnknown(err, protocol.MethodWeakenOnce) {
		return err
	}
	ms := uint64((max(c.For, 0) + time.Millisecond - 1).Milliseconds()) // rounds up, because 0 cancels
	return n.replica.Notify(ctx, peer, protocol.MethodWeaken, binary.BigEndian.AppendUint64(nil, ms))
}

// weakenOnce weakens this node, unless another copy of the call has done so.
func (n *Node) weakenOnce(ctx context.Context, c membership.Change) error {
	ctx, done, err := n.life.Enter(ctx)
	if err != nil {
		return err
	}
	defer done()
	return n.admin.Once(ctx, c.Call, func() error { return n.weaken(ctx, c.For) })
}

// serveWeaken keeps this node from leading, at the request of a node before 0.15.0. The
// payload is the duration in milliseconds, which is capped so that it cannot overflow a
// time.Duration.
func (n *Node) serveWeaken(ctx context.Context, payload []byte) ([]byte, error) {
	if len(payload) != 8 { // one uint64
		return nil, protocol.ErrMalformed
	}
	const maxMilliseconds = 1 << 40 // about 35 years
	ms := min(binary.BigEndian.Uint64(payload), maxMilliseconds)
	return nil, n.weaken(ctx, time.Duration(ms)*time.Millisecond)
}
