package skiff

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/base/syncutil"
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

// TransferLeadership makes the voter at address the leader. It can be called on any member. An empty
// address selects the voter that responded to the leader most recently. Writes wait during the
// transfer. If the voter neither takes over nor refuses, [LeaseReads] cost as much as linearizable
// reads until the next election.
//
// When TransferLeadership returns nil, that voter has been elected. It leads, unless a failure or
// a concurrent call has deposed it since.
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
	return n.changeMembership(ctx, "transfer leadership",
		membership.Change{Op: membership.OpTransfer, Address: address})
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

// Weaken keeps this node from becoming the leader, for example before maintenance. A weakened node
// starts no elections and refuses leadership transfers, but still votes and serves requests. If the
// node leads, Weaken first transfers its leadership, and waits for the successor. A leader that has
// lost its quorum steps down without one; Weaken then returns nil when ctx is done.
//
// When Weaken returns nil, the node does not lead, and has emitted [Weakened]. Its state is
// [StateWeakened] for the rest of the duration d, which includes the transfer. None of that holds
// if d is 0, or if a concurrent call has canceled the effect.
//
// The effect ends early if the node stops, or if a different leader is elected after Weaken has
// returned. A leader that was elected earlier does not end it, even if the node hears from that
// leader only later. Two kinds of node cannot always tell when an election took place:
//   - A partitioned node that does not lead may count an earlier election when the partition heals.
//   - A nonvoter does not count the first leader that it hears from after its start.
//
// A weakened node does not leave the cluster without a leader: it campaigns after four times
// [Timing.ElectionTimeout] without contact with a leader. It is therefore safe to weaken all
// followers, even if the leader then fails. A leader that stops with [Options.LeaveOnStop] needs a
// successor first. If all other reachable voters are weakened, it ends the weakening of one.
//
// A later call replaces the duration. Concurrent calls take turns, and a call that fails leaves an
// earlier weakening as it was. A d of 0 cancels the effect at once, also that of a running call.
//
// In addition to the errors of [Node.TransferLeadership], Weaken returns:
//   - [ErrQuorum] if this node is the only voter.
//   - [ErrNotMember] if this node is not a member.
//   - [ErrNoLeader] if ctx was done before the node could determine whether it is a member.
//   - An [*OptionError] if d is negative.
func (n *Node) Weaken(ctx context.Context, d time.Duration) error {
	return n.wrapIfError(ctx, "weaken", n.weaken(ctx, d))
}

// weaken implements [Node.Weaken].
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
		n.weakness.Cancel()
		n.reporter.stateChanged()
		return nil
	}

	cancels := n.weakness.Cancels()
	if err := n.awaitMembership(ctx); err != nil {
		return err
	}
	if n.raft.IsOnlyVoter() {
		return fmt.Errorf("%w: there is no other voter", ErrQuorum)
	}

	release, err := n.weakness.TakeTurn(ctx)
	if err != nil {
		return err
	}
	defer release()

	if n.weakness.Cancels() != cancels {
		return nil // a later call has canceled the weakening
	}
	return n.beginWeakness(ctx, d)
}

// voteCountDelay is the time for a received vote to reach raft's main goroutine. That takes no I/O,
// only a switch of goroutines.
const voteCountDelay = 10 * time.Millisecond

// beginWeakness keeps this node from leading for the duration d, and transfers its leadership if it
// leads. The caller has the turn; see [membership.Weakness.TakeTurn].
func (n *Node) beginWeakness(ctx context.Context, d time.Duration) error {
	defer n.reporter.stateChanged()
	until := time.Now().Add(d)
	n.weakness.Prepare(until, weakenedElectionDelay*n.options.ElectionTimeout)

	// The transport discards a candidate's votes from now on, but raft may be about to count one.
	if n.raft.State() == raft.Candidate {
		time.Sleep(sched.Extend(voteCountDelay))
	}

	wasLeader := n.raft.State() == raft.Leader
	if wasLeader {
		if err := n.stepDown(ctx); err != nil {
			n.weakness.Abort()
			return err
		}
	}

	period, ok := n.weakness.Commit()
	if !ok {
		return nil // a later call has canceled the weakening
	}
	baseline := n.weaknessBaseline(wasLeader)
	n.life.Tasks.Go(func() { n.watchWeakness(baseline, until, period) })

	n.logger.Info("weakened: this node does not campaign for a while", "for", d)
	n.emit(Weakened{Until: until})
	return nil
}

// stepDown transfers this node's leadership. It returns an error only if the node still leads.
func (n *Node) stepDown(ctx context.Context) error {
	err := n.admin.HandOver(ctx)

	// Another transfer is running, or this node was elected again. Do retries in both cases.
	if errors.Is(err, ErrNoLeader) && n.raft.State() == raft.Leader {
		err = n.admin.Do(ctx, membership.Change{Op: membership.OpTransfer, From: n.address})
	}

	if n.raft.State() != raft.Leader {
		return nil
	}
	return err
}

// weaknessBaseline returns what this node knows about the leadership. wasLeader means that it has
// just stepped down in order to be weakened.
func (n *Node) weaknessBaseline(wasLeader bool) membership.Baseline {
	lastLeader := n.reporter.latestLeader()
	_, followedTerm := n.raft.Transport.LatestLeader()
	hasLeader := n.leader() != ""
	b := membership.Baseline{Term: n.raft.CurrentTerm()}

	switch {
	case lastLeader == n.address && wasLeader:
		b.HandedOver = true
	case lastLeader == n.address, lastLeader == "":
		b.OutOfTouch = true
	case !hasLeader && b.Term == followedTerm:
		// The leader is lost. The next election counts, even if that leader wins it.
	default:
		b.Leader = lastLeader
	}
	return b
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

	// raft takes the configuration from a snapshot only after the state has been restored (raft.go,
	// installSnapshot).
	for !n.member.IsMember() {
		if _, isListed := n.fsm.Members().Find(n.address); !isListed || !n.member.Admitted() {
			return fmt.Errorf("%w: %s", ErrNotMember, n.address)
		}
		if !syncutil.Sleep(ctx, time.Millisecond) {
			return contextError(ctx)
		}
	}
	return nil
}

// watchWeakness ends a period of weakness at the time until, or after an election; see
// [membership.Baseline]. It returns early if period is closed, which means that the period was canceled
// or replaced.
func (n *Node) watchWeakness(baseline membership.Baseline, until time.Time, period <-chan struct{}) {
	defer n.reporter.stateChanged()
	timer := time.NewTimer(time.Until(until))
	defer timer.Stop()

	changed := n.replica.LeaderChanged() // before each observation, to miss no change after it
	isOver, baseline := baseline.Observe(n.observeLeadership())
	for !isOver {
		select {
		case <-changed:
			changed = n.replica.LeaderChanged()
			isOver, baseline = baseline.Observe(n.observeLeadership())
		case <-timer.C:
			isOver = true
		case <-period:
			return
		case <-n.life.Context.Done():
			return
		}
	}

	n.weakness.End(period)
}

func (n *Node) observeLeadership() membership.Observation {
	leader := n.leader() // before the term, which is then at least that leader's
	return membership.Observation{
		Leader:        leader,
		IsSelf:        leader == n.address,
		Term:          n.raft.CurrentTerm(),
		CandidateTerm: n.raft.Transport.CandidateTerm(),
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

// sendWeaken sends an OpWeaken to another node.
func (n *Node) sendWeaken(ctx context.Context, peer string, c membership.Change) error {
	payload, err := c.Encode()
	if err != nil {
		return err
	}
	return n.replica.Notify(ctx, peer, protocol.MethodWeakenOnce, payload)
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
