package replica

import (
	"context"

	"github.com/skiffdb/skiff/internal/base/dedup"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// SendOnce is [Replica.Send] for a command without a session. One leader applies the attempts with
// the same call ID at most once. The ID is no part of the log entry.
func (r *Replica) SendOnce(
	ctx context.Context, call dedup.ID, caller access.Caller, cmd []byte,
) (status command.Status, err error) {
	if err := checkCaller(caller); err != nil {
		return status, err
	}

	p := protocol.Proposal{Call: call, Caller: string(caller), Command: cmd}
	err = r.AtLeader(ctx, func(ctx context.Context) (err error) {
		if clientOf(ctx) != nil {
			status, err = r.applyOnceForRemote(ctx, p)
		} else {
			status, err = r.applyOnce(ctx, p)
		}
		return err
	}, func(ctx context.Context, leader string) (err error) {
		status, err = r.forwardOnce(ctx, leader, p)
		return err
	})

	if err == ErrUnknownLeader {
		err = errs.WithCause(errs.ErrNotApplied, err)
	}
	return status, err
}

// forwardOnce sends a proposal to the leader.
func (r *Replica) forwardOnce(
	ctx context.Context, leader string, p protocol.Proposal,
) (status command.Status, err error) {
	payload, err := protocol.Encode(p, nil)
	if err != nil {
		return status, err
	}
	reply, err := r.peers.Call(ctx, leader, protocol.MethodProposeOnce, payload)
	if err != nil {
		return status, forwardError(leader, err)
	}
	err = msgpackutil.Unmarshal(reply, &status)
	return status, err
}

// serveProposeOnce validates and applies a proposal that a follower has forwarded.
func (r *Replica) serveProposeOnce(ctx context.Context, p protocol.Proposal) (status command.Status, err error) {
	if err := checkCaller(access.Caller(p.Caller)); err != nil {
		return status, err
	}
	if _, err := r.Decode(p.Command); err != nil {
		return status, err
	}

	r.raft.AwaitReady(ctx)
	status, err = r.applyOnceForRemote(ctx, p)
	return status, withOutcome(err)
}

// applyOnceForRemote is applyOnce for a request that came over the network. It waits for the result
// even if the connection closes: the entry commits anyway, and the retry must find its result. The
// wait ends with this node's leadership.
func (r *Replica) applyOnceForRemote(ctx context.Context, p protocol.Proposal) (command.Status, error) {
	ctx, cancel := r.config.UntilStopped(context.WithoutCancel(ctx))
	defer cancel()
	ctx, stop := r.raft.WhileLeading(ctx)
	defer stop()
	return r.applyOnce(ctx, p)
}

// applyOnce applies a proposal on this node, the leader, unless it has already applied a copy.
func (r *Replica) applyOnce(ctx context.Context, p protocol.Proposal) (command.Status, error) {
	return r.proposals.Do(ctx, p.Call, func() (command.Status, error) {
		result, err := r.apply(ctx, access.Caller(p.Caller), p.Command)
		return result.Status, err
	})
}
