package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// Change makes a membership change on this node, the leader. It is safe to retry: steps that are
// already done are skipped.
func (l *Leader) Change(ctx context.Context, c membership.Change) error {
	switch c.Op {
	case membership.OpJoin:
		return l.add(ctx, c)
	case membership.OpLeave:
		err := l.remove(ctx, c)
		if err == nil {
			l.promotePending(ctx) // the removal may allow promotions that were deferred
		}
		return err
	case membership.OpMove:
		return l.move(ctx, c)
	}
	return fmt.Errorf("no membership change of kind %d", c.Op)
}

// add adds a node as a nonvoter, and promotes it when it has caught up. If a placement policy does
// not need its vote, the node stays a standby: a nonvoter that the policy may promote later.
// Without a policy, a node that joins on startup may become a pending voter, see promoteOrDefer. An
// in-memory node may stay a nonvoter, see disks.go.
func (l *Leader) add(ctx context.Context, c membership.Change) error {
	server, isMember := consensus.Find(l.Servers(), c.Address)
	// A voter is never demoted here, and a read replica that asks to be a nonvoter keeps its role.
	staysReadReplica := c.Nonvoter && !l.config.State.Location(c.Address).Standby
	if isMember && (server.Suffrage == raft.Voter || staysReadReplica) {
		if c.Nonvoter {
			if err := l.clearPending(ctx, c.Address); err != nil {
				return err
			}
		}
		return l.rejoin(ctx, c.Address)
	}

	location := l.config.State.Location(c.Address)
	var hello membership.Hello
	if !isMember {
		var err error
		if hello, err = l.checkJoiner(ctx, c.Address); err != nil {
			if _, added := consensus.Find(l.Servers(), c.Address); added { // by a concurrent join
				return l.add(ctx, c)
			}
			return err
		}
		location.Region, location.Zone = hello.Region, hello.Zone
	}

	hasPolicy, _ := l.AskPolicy(c.Address, location)
	location.Standby = hasPolicy && !c.Nonvoter
	if err := l.recordLocation(ctx, c.Address, location); err != nil {
		return err
	}

	if !isMember {
		if err := l.addNonvoter(ctx, hello); err != nil {
			return err
		}
	}

	if err := l.CatchUp(ctx, c.Address); err != nil || c.Nonvoter {
		return err
	}
	return l.chooseRole(ctx, c, location)
}

// chooseRole is the last step of add. It promotes a nonvoter that has caught up, if it should vote.
func (l *Leader) chooseRole(ctx context.Context, c membership.Change, location command.Location) error {
	hasPolicy, wantsVoter := l.AskPolicy(c.Address, location)
	switch {
	case hasPolicy && !location.Standby: // the policy was set while the node caught up
		return l.add(ctx, c)
	case !hasPolicy && !c.OnStartup: // the operator has decided
		return l.promote(ctx, c.Address)
	}

	switch lacksDisk, err := l.askLacksDisk(ctx, c.Address); {
	case err != nil:
		return err
	case lacksDisk:
		l.config.Warn(errInMemory, "an in-memory node has joined voters with disks", "member", c.Address)
		return l.clearPending(ctx, c.Address)
	case !hasPolicy:
		return l.promoteOrDefer(ctx, c.Address)
	case wantsVoter:
		return l.promote(ctx, c.Address)
	}
	return nil
}

// checkJoiner contacts a node that is not a member yet, and returns its identity and status. It
// returns an error unless the node may join this cluster.
func (l *Leader) checkJoiner(ctx context.Context, address string) (membership.Hello, error) {
	if err := checkGroup(address, l.Servers()); err != nil {
		return membership.Hello{}, err
	}

	hello, err := l.HelloToJoiner(ctx, address)
	if err != nil {
		return hello, err
	}
	return hello, mayJoin(hello)
}

// rejoin handles a join request for an existing member. If the member has lost its disk and is
// waiting to be added, rejoin prompts it to request admission: the log entry that lets its new data
// directory take part in Raft. If the member is running, it is able to vote when rejoin returns.
func (l *Leader) rejoin(ctx context.Context, address string) error {
	if address != l.config.Address {
		switch h, err := l.Hello(ctx, address); {
		case err == nil && h.Waiting:
			return l.CatchUp(ctx, address)
		case err == nil:
			return l.awaitCanVote(ctx, address)
		}
	}
	return l.Barrier(ctx) // the member is this node, or is down: only wait until its membership is committed
}

// mayJoin returns an error unless the node that sent h is waiting to join a cluster.
func mayJoin(h membership.Hello) error {
	switch {
	case h.Waiting:
		return nil
	case h.Established && len(h.Members) == 0: // one of its peers already has data
		return fmt.Errorf("%w: %s does not wait to join: it was started as a member of the cluster of %s; "+
			"to add it to this one, start it with Join (--join) or AwaitJoin (--await-join) instead of Peers",
			errs.ErrPeerRefused, h.Address, strings.Join(h.Initial, ", "))
	case len(h.Members) > 0:
		return fmt.Errorf("%w: %s does not wait to join: it is a member of a cluster of %v",
			errs.ErrPeerRefused, h.Address, h.Members)
	}
	return fmt.Errorf("%w: %s is about to bootstrap a cluster of %v; start it with Options.Join or Options.AwaitJoin",
		errs.ErrPeerRefused, h.Address, h.Initial)
}

// checkGroup returns an error if the node belongs to a Raft group and every member belongs to a
// different group. The node's clients would then get the wrong group's data. A process can run
// several Raft groups, and a node's address then includes the name of its group.
func checkGroup(node string, members []raft.Server) error {
	_, group := address.SplitGroup(node)
	for _, m := range members {
		if _, other := address.SplitGroup(string(m.Address)); group == "" || other == "" || other == group {
			return nil
		}
	}

	return fmt.Errorf("%w: %s belongs to another group than the members of this cluster; ask a member of that group to add it",
		errs.ErrPeerRefused, address.Short(node))
}

// addNonvoter adds the node that has sent h as a nonvoter, unless it is already a member.
func (l *Leader) addNonvoter(ctx context.Context, h membership.Hello) error {
	return l.Reconfigure(ctx, h.Address, func(servers []raft.Server) (consensus.Change, error) {
		if _, member := consensus.Find(servers, h.Address); member {
			return consensus.Change{}, nil
		}
		if err := l.CheckLevel(h); err != nil {
			return consensus.Change{}, err
		}
		return consensus.Change{Kind: consensus.AddNonvoter, Server: h.Address}, nil
	})
}

// promote makes a member a voter, unless it already is one.
func (l *Leader) promote(ctx context.Context, address string) error {
	return l.Reconfigure(ctx, address, func(servers []raft.Server) (consensus.Change, error) {
		return promotion(servers, address)
	})
}

// promotion returns the configuration change that makes a member a voter. The change is empty if
// the member already is a voter.
func promotion(servers []raft.Server, address string) (consensus.Change, error) {
	switch s, member := consensus.Find(servers, address); {
	case !member:
		return consensus.Change{}, fmt.Errorf("%w: %s was removed while it caught up", errs.ErrNotMember, address)
	case s.Suffrage == raft.Voter:
		return consensus.Change{}, nil
	}
	return consensus.Change{Kind: consensus.AddVoter, Server: address}, nil
}

// CatchUp blocks until a member has caught up with this leader. It works in rounds: the member has
// caught up when it applies, within one ElectionTimeout, everything that the leader had applied at
// the start of the round (Ongaro's thesis, section 4.2.1). When CatchUp returns nil, the member is
// able to vote.
//
// A node that started with an empty directory stays out of Raft until the cluster admits it. Each
// round therefore starts with a notification, which makes such a node ask to be admitted.
func (l *Leader) CatchUp(ctx context.Context, address string) error {
	began := time.Now()
	var lastFailure error
	for try := 0; ; try++ {
		if _, err := l.Term(); err != nil {
			return err
		}
		if _, member := consensus.Find(l.Servers(), address); !member {
			return fmt.Errorf("%w: %s was removed while it caught up", errs.ErrNotMember, address)
		}

		err := l.promptAdmission(ctx, address, began)
		if err != nil && ctx.Err() != nil {
			err = cmp.Or(lastFailure, err) // an interrupted request says less than a completed one
		}

		// The prompt's round trips do not count, or a distant member could never catch up.
		start := time.Now()
		if err == nil {
			err = l.AwaitReplicated(ctx, address)
		}
		if err == nil && time.Since(start) < sched.Extend(l.config.ElectionTimeout) {
			err = l.awaitCanVote(ctx, address)
			if err == nil {
				return nil
			}
		}

		lastFailure = err
		if err == nil {
			continue // the next round will be shorter
		}
		if stop := l.config.Pause(ctx, try, nil); stop != nil {
			return session.GaveUp(stop, fmt.Errorf("%s has not caught up, and stays a nonvoter: %w", address, err))
		}
	}
}

// promptAdmission makes a member ask for its admission if it needs one, and returns an error until
// it has that. The member receives no entries before. Waiting for them instead would hide a member
// that cannot connect to this leader, or that has been removed. since is the time of the first
// prompt.
func (l *Leader) promptAdmission(ctx context.Context, member string, since time.Time) error {
	if err := l.Notify(ctx, member); err != nil {
		return err
	}

	hello, err := l.Hello(ctx, member)
	switch {
	case err != nil && ctx.Err() != nil:
		return err
	case err != nil, !hello.Waiting:
		return nil //nolint:nilerr // the catch-up reports a member that does not answer
	case time.Since(since) < sched.Extend(2*l.config.ElectionTimeout): // too early to suspect the network
		return errors.New("it answers, but is not admitted yet")
	}
	return fmt.Errorf("it answers, but is not admitted yet: check that it can connect to the leader at %s, "+
		"which a firewall or a loopback address prevents", address.Short(l.config.Address))
}

// awaitCanVote blocks until a member has the log up to its admission, the entry that lets it take
// part in Raft (see Admit). It may not vote before that. Those entries may still have been in
// flight when the member caught up. A voter that cannot vote yet is as good as down, and the
// cluster may not survive the loss of a second voter.
func (l *Leader) awaitCanVote(ctx context.Context, address string) error {
	if err := l.Barrier(ctx); err != nil {
		return err
	}
	return l.AwaitReplicated(ctx, address)
}

// move changes a member's address from c.From to c.Address, at the request of the node at the new
// address. That node has the member's data directory, so the old node must not be running.
func (l *Leader) move(ctx context.Context, c membership.Change) error {
	servers := l.Servers()
	_, oldIsMember := consensus.Find(servers, c.From)
	s, newIsMember := consensus.Find(servers, c.Address)
	switch {
	case newIsMember && !oldIsMember && (s.Suffrage == raft.Voter || c.Nonvoter): // already done
		return l.Barrier(ctx)
	case !newIsMember && !oldIsMember, c.From == l.config.Address:
		return fmt.Errorf("%w: %s", errs.ErrNotMember, c.From)
	case oldIsMember:
		if _, err := l.Hello(ctx, c.From); !errors.Is(err, errs.ErrUnreachable) {
			return fmt.Errorf("%w: a node is still running at %s", errs.ErrPeerRefused, c.From)
		}
	}

	if !newIsMember {
		if err := l.addMoved(ctx, c); err != nil {
			return err
		}
	}

	if err := l.CatchUp(ctx, c.Address); err != nil {
		return err
	}

	err := l.Reconfigure(ctx, c.From, func(servers []raft.Server) (consensus.Change, error) {
		if _, member := consensus.Find(servers, c.From); !member {
			return consensus.Change{}, nil
		}
		return consensus.Change{Kind: consensus.RemoveServer, Server: c.From}, nil
	})
	if err != nil || c.Nonvoter {
		return err
	}
	return l.promote(ctx, c.Address)
}

// addMoved adds the node at a member's new address, c.Address, as a nonvoter. The node must confirm
// that it has moved from c.From.
func (l *Leader) addMoved(ctx context.Context, c membership.Change) error {
	h, err := l.Hello(ctx, c.Address)
	if err != nil {
		return err
	}
	if h.MovedFrom != c.From {
		return fmt.Errorf("%w: %s has not moved from %s", errs.ErrPeerRefused, c.Address, c.From)
	}

	// Admit this node's data directory (its incarnation) explicitly: another node may have used the
	// address before.
	if err := l.Propose(ctx, command.EncodeAdmit(c.Address, h.Incarnation[:])); err != nil {
		return err
	}

	location := l.config.State.Location(c.From)
	location.Region, location.Zone = h.Region, h.Zone
	if err := l.recordLocation(ctx, c.Address, location); err != nil {
		return err
	}

	return l.addNonvoter(ctx, h)
}
