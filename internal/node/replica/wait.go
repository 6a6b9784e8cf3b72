package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/rpc"
)

// AwaitApplied returns when this node has applied the log up to index.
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
		err := r.awaitAppliedUntil(ctx, index, r.lookAgain(client))
		switch {
		case !errors.Is(err, errLagging) || !time.Now().Before(r.shareEnds(client)):
			return err
		case r.raft.Leader() == "": // this node is cut off from what it waits for
			return errAskAnother
		}
	}
}

// lookAgain returns the time at which a node that is behind checks whether it still has a leader
// that can send the missing entries.
func (r *Replica) lookAgain(client *clientRequest) time.Time {
	look := time.Now().Add(r.config.HeartbeatTimeout + r.config.ElectionTimeout)
	if share := r.shareEnds(client); share.Before(look) {
		return share
	}
	return look
}

func (r *Replica) awaitAppliedUntil(ctx context.Context, index uint64, end time.Time) error {
	ctx, cancel := context.WithDeadlineCause(ctx, end, errLagging)
	defer cancel()
	return r.config.WaitApplied(ctx, index)
}

var errLagging = fmt.Errorf("%w: this node lags behind the leader", context.DeadlineExceeded)

// WaitFor returns when this node and another member have applied everything that was acknowledged anywhere in the
// cluster before the call.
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
		if _, err := r.ReadIndex(ctx, ByHeartbeats); err != nil { // this node may be cut off
			return err
		}
	}
}

// WaitAppliedAt returns when another node has applied the log up to index.
func (r *Replica) WaitAppliedAt(ctx context.Context, peer string, index uint64) error {
	return r.Tell(ctx, peer, protocol.MethodWaitApplied, binary.BigEndian.AppendUint64(nil, index))
}

func (r *Replica) serveWaitApplied(ctx context.Context, payload []byte) ([]byte, error) {
	if len(payload) != 8 {
		return nil, protocol.ErrMalformed
	}
	err := r.applyCommitted(ctx, binary.BigEndian.Uint64(payload))
	return binary.BigEndian.AppendUint64(nil, r.state.Applied()), err
}

// applyCommitted returns when this node has applied the log up to index, which is committed.
func (r *Replica) applyCommitted(ctx context.Context, index uint64) error {
	if r.state.Applied() < index {
		// The node may have the entry, and learns from a read index that it is committed, sooner than from the next
		// heartbeat.
		_, _ = r.TryReadIndex(ctx, ByHeartbeats)
	}
	return r.config.WaitApplied(ctx, index)
}

// Tell sends a request that has an empty reply to a node that need not be the leader. It returns
// [errs.ErrUnreachable] if the node has stopped or does not answer.
func (r *Replica) Tell(ctx context.Context, peer string, method byte, payload []byte) error {
	_, err := r.peers.Call(ctx, peer, method, payload)
	if rpc.Answered(err) {
		return protocol.RemoteStopped(errs.ErrUnreachable, peer, protocol.DecodeError(err))
	}
	return protocol.NoAnswer(peer, err)
}
