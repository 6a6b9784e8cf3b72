package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/membership"
)

// TransferIfLeader transfers leadership to another voter if this node is the leader. A failure is
// only logged.
func (l *Leader) TransferIfLeader(ctx context.Context) {
	if ctx.Err() != nil || !l.config.Raft.IsLeader() || l.config.Raft.IsOnlyVoter() {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, l.config.Raft.TransferTimeout())
	defer cancel()
	if err := l.Transfer(ctx, "" /* any voter */); err != nil {
		l.config.Warn(err, "leadership transfer failed")
	}
}

// applyTransfer makes the transfer c. It then repeats the request at the new leader; see
// noteTransfer.
func (l *Leader) applyTransfer(ctx context.Context, c membership.Change) error {
	err := l.TransferTo(ctx, c.Address, c.From)

	successor := cmp.Or(c.Address, l.config.Raft.Leader())
	if err == nil && successor != "" && successor != l.config.Address {
		ctx, cancel := sched.WithTimeout(ctx, l.config.RPCTimeout)
		defer cancel()
		_ = l.send(ctx, successor, c) // the transfer has succeeded, whatever happens to this request
	}
	return err
}

// noteTransfer records that this node, the leader, is the result of the transfer c, if it is. A named
// leader must stay, and no leader may pass the leadership on for a late copy of c.
func (l *Leader) noteTransfer(c membership.Change) {
	isNamed := c.Address == l.config.Address
	if isNamed {
		l.stay()
	}
	if isNamed || c.Address == "" && c.From != l.config.Address {
		l.calls.Finish(c.Call, outcome{})
	}
}

// TransferTo transfers leadership from this node to the voter target, or to any voter if target is
// empty. It returns when the new leader is known. oldLeader is the leader at the time of the
// request: if target is empty and oldLeader is another node, leadership has already moved.
func (l *Leader) TransferTo(ctx context.Context, target, oldLeader string) error {
	alreadyMoved := target == "" && oldLeader != l.config.Address
	if target == l.config.Address || alreadyMoved {
		return nil
	}
	if l.config.Raft.IsOnlyVoter() {
		return fmt.Errorf("%w: %s is the only voter", errs.ErrQuorum, l.config.Address)
	}
	if s, member := consensus.Find(l.Servers(), target); target != "" && (!member || s.Suffrage != raft.Voter) {
		return fmt.Errorf("%w: %s is not a voter", errs.ErrNotMember, target)
	}

	l.recheckUnreachable(ctx, target)
	if err := l.Transfer(ctx, target); err != nil {
		return err
	}

	// Wait for the result of the election.
	for {
		changed := l.config.Replica.LeaderChanged()
		switch leader := l.config.Raft.Leader(); {
		case leader == "" || leader == l.config.Address && !l.config.Raft.IsLeader(): // keep waiting
		case leader == l.config.Address:
			return fmt.Errorf("%w: %s was elected again", errs.ErrNoLeader, leader)
		case target != "" && leader != target:
			return fmt.Errorf("%w: %s was elected instead of %s", errs.ErrPeerRefused, leader, target)
		default:
			return nil
		}
		if stop := l.config.Replica.PauseForLeader(ctx, 0, changed); stop != nil {
			return stop
		}
	}
}

// recheckUnreachable keeps an outdated heartbeat failure from refusing a transfer, as it would right
// after a restart. If the target, or else each other voter, counts as unreachable, it contacts them,
// and waits for a heartbeat to one that replies. Writes continue meanwhile. After a partition that
// dropped packets, a heartbeat can hang for longer than this waits.
func (l *Leader) recheckUnreachable(ctx context.Context, target string) {
	r := l.config.Raft
	var unreachable []raft.ServerID
	for _, s := range r.OtherVoters() {
		if target != "" && string(s.ID) != target {
			continue
		}
		if !r.Transport.Unreachable(s.ID) {
			return
		}
		unreachable = append(unreachable, s.ID)
	}

	// One timeout is for the request. raft repeats a failed heartbeat within another one.
	ctx, cancel := sched.WithTimeout(ctx, 2*l.config.HeartbeatTimeout)
	defer cancel()

	var checks sync.WaitGroup
	for _, voter := range unreachable {
		checks.Go(func() {
			_, err := l.Hello(ctx, string(voter))
			if err == nil && r.AwaitReachable(ctx, voter) {
				cancel() // one candidate is enough
			}
		})
	}
	checks.Wait()
}

// Transfer calls consensus.Raft.Transfer, and maps its errors to errs.ErrUnreachable and
// errs.ErrPeerRefused.
func (l *Leader) Transfer(ctx context.Context, to string) error {
	err := l.config.Raft.Transfer(ctx, to)
	var refused *consensus.TransferError
	switch {
	case errors.Is(err, consensus.ErrNoCandidate):
		return errs.WithCause(errs.ErrUnreachable, err)
	case errors.As(err, &refused) && !errors.Is(err, errs.ErrPeerRefused):
		return errs.WithCause(errs.ErrPeerRefused, err)
	}
	return err
}
