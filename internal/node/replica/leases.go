package replica

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/limiter"
	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/kv/lease"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// newKeeper returns the lease keeper, which grants, renews and expires leases while this node is
// the leader.
func (r *Replica) newKeeper() *lease.Keeper {
	return lease.New(lease.Config{
		Address:     r.config.Address,
		Logger:      r.config.Logger,
		Now:         r.config.Time.Now,
		Latest:      r.config.Time.Latest,
		HeardLeader: r.raft.Transport.HeardLeader,
		Read:        r.state.Read,
		Write:       r.writeForKeeper,
		WriteFor: func(ctx context.Context, c access.Caller, w command.Write) (uint64, error) {
			write := session.NewWrite(w)
			write.Versioned = true
			receipt, err := r.Write(ctx, c, write)
			return receipt.Version, err
		},
		ConfirmLeadership: func(ctx context.Context) error {
			index, err := r.raft.ReadIndex(ctx)
			if err != nil {
				return err
			}
			return r.config.WaitApplied(ctx, index)
		},
	})
}

// writeForKeeper implements [lease.Config.Write]. Under overload, renewals and revocations skip the
// queues, or holders would lose their locks, and could not release them. Otherwise they share groups
// with the node's other writes, which saves syncs.
func (r *Replica) writeForKeeper(
	ctx context.Context, w command.Write, priority lease.Priority,
) (version uint64, err error) {
	write := session.NewWrite(w)
	write.Versioned = true // the keeper needs the write's version
	write.Background = priority == lease.Background

	skipsQueues := priority == lease.Normal && !write.IsLarge() &&
		max(r.raft.Load(), r.writers.own.Load()) >= limiter.Limited
	var receipt session.Receipt
	if priority == lease.Overdue || skipsQueues {
		receipt, err = r.writers.urgent.Write(ctx, write)
	} else {
		receipt, err = r.Write(ctx, "", write) // the empty caller has all permissions
	}
	return receipt.Version, err
}

// LeaseOverdue returns how far expiry is behind, see [lease.Keeper.Overdue].
func (r *Replica) LeaseOverdue() time.Duration { return r.leases.Overdue() }

// keepLeases runs the lease keeper whenever this node is the leader, until the node stops.
func (r *Replica) keepLeases() {
	for r.ctx.Err() == nil {
		ctx, cancel := untilLeaderChanges(r.ctx, r.raft.Epoch())
		if r.raft.IsLeader() {
			r.leases.Serve(ctx)
		}
		<-ctx.Done() // wait for the next leader change
		cancel()
	}
}

// Lease sends a lease request to the leader. It retries until the request succeeds or is rejected,
// ctx is done, or the node stops.
func (r *Replica) Lease(ctx context.Context, req lease.Request) (lease.Reply, error) {
	ctx, cancel := r.config.UntilStopped(ctx)
	defer cancel()

	for try := 0; ; try++ {
		changed := r.LeaderChanged()
		reply, err := r.tryLease(ctx, req)
		if err == nil || errors.Is(err, errs.ErrRejected) || errors.Is(err, errs.ErrNoSpace) {
			return reply, err
		}
		if stop := r.PauseForLeader(ctx, try, changed); stop != nil {
			if errors.Is(stop, errTryOtherNode) && errors.Is(err, errs.ErrNoLeader) {
				return reply, err // err already explains the failure
			}
			return reply, session.GaveUp(stop, err)
		}
	}
}

// tryLease makes one attempt to serve a lease request at the leader, locally or by RPC.
func (r *Replica) tryLease(ctx context.Context, req lease.Request) (reply lease.Reply, err error) {
	err = r.AtLeader(ctx, func(ctx context.Context) (err error) {
		reply, err = r.serveLease(ctx, req)
		return err
	}, func(ctx context.Context, leader string) error {
		payload, err := protocol.Encode(req, nil)
		if err != nil {
			return err
		}

		answer, err := r.peers.Call(ctx, leader, protocol.MethodLease, payload)
		if rpc.Answered(err) {
			return protocol.DecodeError(err)
		}
		if err != nil {
			return protocol.NoAnswer(leader, err)
		}
		return msgpackutil.Unmarshal(answer, &reply)
	})
	return reply, err
}

// serveLease serves a lease request on this node, which is the leader.
func (r *Replica) serveLease(ctx context.Context, req lease.Request) (lease.Reply, error) {
	ctx, cancel := r.raft.WhileLeading(ctx)
	defer cancel()
	reply, err := r.leases.Do(ctx, req)
	if errors.Is(err, lease.ErrNotKeeper) {
		err = fmt.Errorf("%w: %w", consensus.ErrNotLeading, err)
	}
	return reply, err
}
