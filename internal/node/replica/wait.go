package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/rpc"
)

// AwaitApplied blocks until this node has applied the log up to index. A remote client's request
// fails early, so that the client can try another node, if this node's disk hangs, if it has no
// leader, or if half of the request's timeout has passed.
func (r *Replica) AwaitApplied(ctx context.Context, index uint64) error {
	if r.state.Applied() >= index {
		return nil
	}

	client := clientOf(ctx)
	if client == nil {
		return r.config.WaitApplied(ctx, index)
	}

	for {
		if err := r.raft.Hung(); err != nil { // the client tries another node
			return fmt.Errorf("%w: %w", errs.ErrReadFailed, err)
		}

		err := r.awaitAppliedUntil(ctx, index, r.nextLeaderCheck(client))
		switch {
		case !errors.Is(err, errLagging): // index is applied, or the wait has failed
			return err
		case !time.Now().Before(r.failoverDeadline(client)): // the client tries another node
			return err
		case r.raft.Leader() == "": // no leader can send the missing entries
			return errTryOtherNode
		}
	}
}

// nextLeaderCheck returns when a lagging node should next check that it still has a leader to send
// the missing entries.
func (r *Replica) nextLeaderCheck(client *clientRequest) time.Time {
	next := time.Now().Add(sched.Extend(r.config.HeartbeatTimeout + r.config.ElectionTimeout))
	if failover := r.failoverDeadline(client); failover.Before(next) {
		return failover
	}
	return next
}

// awaitAppliedUntil waits until this node has applied index. At the deadline, it fails with
// errLagging.
func (r *Replica) awaitAppliedUntil(ctx context.Context, index uint64, deadline time.Time) error {
	ctx, cancel := context.WithDeadlineCause(ctx, deadline, errLagging)
	defer cancel()
	return r.config.WaitApplied(ctx, index)
}

// errLagging means that a remote client's wait for this node to apply an entry has timed out.
var errLagging = fmt.Errorf("%w: this node lags behind the leader", context.DeadlineExceeded)

// WaitFor blocks until this node and another member have applied everything that was acknowledged
// anywhere in the cluster before the call.
func (r *Replica) WaitFor(ctx context.Context, peer string) error {
	index, err := r.ReadIndex(ctx, ByHeartbeats)
	if err == nil {
		err = r.config.WaitApplied(ctx, index)
	}
	if err != nil || peer == r.config.Address {
		return err
	}

	for try := 0; ; try++ {
		if _, member := consensus.Find(r.raft.Servers(), peer); !member {
			return fmt.Errorf("%w: %s", errs.ErrNotMember, peer)
		}

		err := r.WaitAppliedAt(ctx, peer, index)
		if err == nil {
			return nil
		}

		if stop := r.config.Retry.Pause(ctx, try, nil); stop != nil {
			return session.GaveUp(stop, err)
		}
		if _, err := r.ReadIndex(ctx, ByHeartbeats); err != nil { // this node may be partitioned
			return err
		}
	}
}

// WaitAppliedAt blocks until another node has applied the log up to index.
func (r *Replica) WaitAppliedAt(ctx context.Context, peer string, index uint64) error {
	return r.Notify(ctx, peer, protocol.MethodWaitApplied, binary.BigEndian.AppendUint64(nil, index))
}

// serveWaitApplied waits until this node has applied the log index in the 8-byte payload, and
// replies with its applied index.
func (r *Replica) serveWaitApplied(ctx context.Context, payload []byte) ([]byte, error) {
	if len(payload) != 8 {
		return nil, protocol.ErrMalformed
	}

	err := r.applyCommitted(ctx, binary.BigEndian.Uint64(payload))
	return binary.BigEndian.AppendUint64(nil, r.state.Applied()), err
}

// applyCommitted blocks until this node has applied the log up to index, which is known to be
// committed.
func (r *Replica) applyCommitted(ctx context.Context, index uint64) error {
	if r.state.Applied() < index {
		// The node may already have the entry. A read index tells it that the entry is committed
		// sooner than the next heartbeat would.
		_, _ = r.TryReadIndex(ctx, ByHeartbeats)
	}
	return r.config.WaitApplied(ctx, index)
}

// Notify sends a request to any node, waits for the reply, and discards the reply's payload. It
// returns [errs.ErrUnreachable] if that node has stopped or does not respond.
func (r *Replica) Notify(ctx context.Context, peer string, method byte, payload []byte) error {
	_, err := r.peers.Call(ctx, peer, method, payload)
	if rpc.Answered(err) {
		return protocol.RemoteStopped(errs.ErrUnreachable, peer, protocol.DecodeError(err))
	}
	return protocol.NoAnswer(peer, err)
}
