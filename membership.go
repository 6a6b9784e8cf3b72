package skiff

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

// JoinOption is an option of [Node.Join].
type JoinOption uint8

// AsNonvoter makes the new member a read replica. A read replica holds all data and serves reads
// and writes, but does not vote and does not count towards the quorum.
const AsNonvoter JoinOption = 1

// LeaveOption is an option of [Node.Leave].
type LeaveOption uint8

// ForceLeave removes a voter even if the remaining live voters have no quorum. The cluster then has
// no leader, and the removal is not complete, until other voters come back.
const ForceLeave LeaveOption = 1

// Join adds the running node at address to the cluster. It can be called on any member. The new
// node must have been started without data, and with [Options.AwaitJoin] or [Options.Join]. It must
// be able to connect to the leader.
//
// When Join returns nil, the node is a member. A node that it has added or promoted has caught up.
// The node is a voter, unless [AsNonvoter] is given, or a [Placement] policy makes it a standby.
//
// The node first becomes a nonvoter and receives the data. It is promoted once it has caught up.
// Catch-up runs in rounds (Ongaro's thesis, section 4.2.1): it is complete when the node needs less
// than one ElectionTimeout to apply all entries that the leader had at the start of a round. If ctx
// is done first, the node stays a nonvoter. Call Join again to continue, or Leave to remove it.
//
// Joining an existing voter has no effect. Joining an existing nonvoter promotes it, unless
// [AsNonvoter] is given. The error is [ErrUnreachable] if no node responds at address, and
// [ErrPeerRefused] if the node belongs to another cluster or is about to bootstrap one. In both
// cases the membership is unchanged. It is [ErrNotMember] if Leave removes the node meanwhile.
func (n *Node) Join(ctx context.Context, address string, options ...JoinOption) error {
	return n.changeMembership(ctx, "join", joinChange(address, options))
}

func joinChange(address string, options []JoinOption) membership.Change {
	return membership.Change{Op: membership.OpJoin, Address: address, Nonvoter: slices.Contains(options, AsNonvoter)}
}

// Leave removes the member at address from the cluster. It can be called on any member, and the
// address can be that of this node or of the leader.
//
// When Leave returns nil, the removal is committed, and address is not a member. The removed node
// stops itself with [ErrNodeRemoved] once it learns of that; call [Node.Stop] to release its
// resources.
//
// Under a [Placement] policy, a live voter first passes its vote to a standby that is in sync, and
// standbys replace the voters that are not. Leave waits for them for twice the ElectionTimeout, and
// at most 2 s at a time. Otherwise the voter leaves without a successor, and the leader emits a
// [Warning]. If the standby fails between these steps, a single voter can remain. [ForceLeave]
// promotes no standby.
//
// A voter stays a member until a quorum of the remaining voters has stored a new log entry. If they
// are catching up, Leave waits for them, and other changes go ahead. [ForceLeave] does not wait.
//
// The error is [ErrNotMember] if address is not a member. It is [ErrQuorum] if no standby takes the
// vote, and the member is the only voter or the remaining live voters would have no quorum. A
// stalled voter ([MemberStatus.Stalled]) does not count as live. ForceLeave removes the member even
// without that quorum. After a failover during the call, Leave returns nil instead of ErrNotMember,
// because its own first attempt may have removed the member.
func (n *Node) Leave(ctx context.Context, address string, options ...LeaveOption) error {
	return n.leave(ctx, leaveChange(address, options))
}

func leaveChange(address string, options []LeaveOption) membership.Change {
	return membership.Change{Op: membership.OpLeave, Address: address, Force: slices.Contains(options, ForceLeave)}
}

// leave removes a member. If that member is this node, leave marks it as leaving during the
// request, so that it refuses leadership, and stops it once the removal is committed.
func (n *Node) leave(ctx context.Context, c membership.Change) error {
	canonical, err := address.Canonical(c.Address)
	isSelf := err == nil && canonical == n.address
	if isSelf {
		switch err := n.life.Begin(); {
		case errors.Is(err, ErrNodeRemoved):
			return nil // already removed
		case err != nil: // a node that was not started has no membership
			return n.wrap("leave "+c.Address, nil, err)
		}
		defer n.life.Done()
		n.member.SetLeaving(true)
	}

	c.AwaitSync = true
	err = n.changeMembership(ctx, "leave", c)
	if isSelf && errors.Is(n.life.Failure(), ErrNodeRemoved) {
		return nil // the node learned of its removal before the reply arrived
	}

	// A call that came with an ID may be a copy of the one that removed this node's predecessor.
	hasRejoined := isSelf && err == nil && c.Call != 0 && n.member.ConfirmMembership(ctx)
	switch {
	case isSelf && err == nil && !hasRejoined:
		n.member.Expel(ErrNodeRemoved) // stops this node
	case isSelf:
		n.member.SetLeaving(false)
	}
	return err
}

// WaitFor blocks until both this node and the member at address have applied every write that was
// acknowledged anywhere in the cluster before the call.
func (n *Node) WaitFor(ctx context.Context, address string) error {
	err := n.waitFor(ctx, address)
	return n.wrapIfError(ctx, "wait for "+address, err)
}

func (n *Node) waitFor(ctx context.Context, addr string) error {
	peer, err := address.Canonical(addr)
	if err != nil {
		return &OptionError{"address", err.Error()}
	}

	ctx, done, err := n.life.Enter(ctx)
	if err != nil {
		return err
	}
	defer done()
	return n.replica.WaitFor(ctx, peer)
}

// servers returns the latest configuration in this node's log.
func (n *Node) servers() []raft.Server {
	return n.raft.Servers()
}

// members returns the addresses in the latest configuration in this node's log.
func (n *Node) members() []string { return consensus.Addresses(n.servers()) }

// changeMembership sends a change to the leader, and retries until a leader has replied or ctx is
// done.
func (n *Node) changeMembership(ctx context.Context, op string, c membership.Change) (err error) {
	defer matchContext(ctx, &err)

	transferToAnyVoter := c.Op == membership.OpTransfer && c.Address == ""
	if !transferToAnyVoter {
		op += " " + c.Address
		if c.Address, err = address.Canonical(c.Address); err != nil {
			return &OptionError{"address", err.Error()}
		}
	}

	ctx, done, err := n.life.Enter(ctx)
	if err != nil {
		return n.wrap(op, nil, err)
	}
	defer done()

	if n.options.AwaitJoin && n.State() == StateWaiting { // the call would otherwise block indefinitely
		return n.wrap(op, ErrNotMember,
			fmt.Errorf("%w here: this node is still waiting to be added to a cluster; call the method on a member", ErrNoLeader))
	}

	if err := n.admin.Do(ctx, c.WithCall()); err != nil {
		return n.wrap(op, nil, err)
	}
	return nil
}

// administer executes an administrative request from [Cluster].
func (n *Node) administer(ctx context.Context, c membership.Change) error {
	switch c.Op {
	case membership.OpJoin:
		return n.changeMembership(ctx, "join", c)
	case membership.OpLeave:
		return n.leave(ctx, c)
	case membership.OpTransfer:
		return n.changeMembership(ctx, "transfer leadership", c)
	case membership.OpWeaken:
		return n.weakenMember(ctx, c)
	case membership.OpWaitFor:
		return n.WaitFor(ctx, c.Address)
	}
	return fmt.Errorf("%w: %d", protocol.ErrMalformed, c.Op)
}
