package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
)

// Proof is how the leader proves its leadership before it gives a read index. Nodes send it to each other.
type Proof byte

const (
	// ByHeartbeats takes a round of messages to a majority.
	ByHeartbeats Proof = iota
	// ByLease takes no messages while the leader's lease is valid, and relies on clocks.
	ByLease
)

// AwaitReadable returns when this node's state has everything that was acknowledged anywhere in the cluster before the
// call.
func (r *Replica) AwaitReadable(ctx context.Context, by Proof) error {
	index, err := r.ReadIndex(ctx, by)
	if err != nil {
		return err
	}
	return r.AwaitApplied(ctx, index)
}

// ReadDuringProof is AwaitReadable by heartbeats, and may call read while it waits for the proof. It
// reports whether it has done so, and the result of that read is linearizable: the state had reached
// the read index before. Otherwise the caller reads again.
func (r *Replica) ReadDuringProof(ctx context.Context, read func()) (valid bool, err error) {
	applied := r.state.Applied()
	index, err := r.readIndex(ctx, ByHeartbeats, func() {
		if r.behind.seldom() {
			applied, valid = r.state.Applied(), true
			read()
		}
	})
	if err != nil {
		return false, err
	}
	r.behind.record(index > applied)
	return valid && index <= applied, r.AwaitApplied(ctx, index)
}

// ReadIndex returns the index that this node must have applied for a linearizable read. It retries until the leader has
// answered, ctx ends or the node stops. Nearly always the first attempt succeeds, so that one allocates as little as
// possible.
func (r *Replica) ReadIndex(ctx context.Context, by Proof) (uint64, error) {
	return r.readIndex(ctx, by, nil)
}

func (r *Replica) readIndex(ctx context.Context, by Proof, meanwhile func()) (uint64, error) {
	changed, late := r.LeaderChanged(), ctx.Err() != nil
	index, err := r.tryReadIndex(ctx, by, meanwhile)
	switch {
	case err == nil:
		return index, nil
	case late: // no leader had a chance to answer
		return 0, errs.ContextError(ctx)
	}
	ctx, cancel := r.config.UntilStopped(ctx)
	defer cancel()
	for try := 0; ; try++ {
		if stop := r.PauseForLeader(ctx, try, changed); stop != nil {
			if errors.Is(stop, errAskAnother) && errors.Is(err, errs.ErrNoLeader) {
				return 0, err // it has the reason
			}
			if ctx.Err() != context.Canceled {
				stop = errs.WithCause(errs.ErrNoLeader, stop)
			}
			return 0, session.GaveUp(stop, err)
		}
		changed = r.LeaderChanged()
		if index, err = r.TryReadIndex(ctx, by); err == nil {
			return index, nil
		}
	}
}

// TryReadIndex makes one attempt to get a read index. All linearizable reads that wait on this node share one request
// to the leader, and there the requests of all nodes share one round of messages.
func (r *Replica) TryReadIndex(ctx context.Context, by Proof) (uint64, error) {
	return r.tryReadIndex(ctx, by, nil)
}

func (r *Replica) tryReadIndex(ctx context.Context, by Proof, meanwhile func()) (uint64, error) {
	switch {
	case by == ByLease:
	case r.raft.Leader() == r.config.Address:
		return r.raft.ReadIndexWhile(ctx, meanwhile)
	case r.reads.Claim(): // no other read waits, so the caller asks the leader itself
		defer r.reads.Release()
	default:
		return r.reads.DoWhile(ctx, meanwhile)
	}
	ctx, cancel := r.config.UntilStopped(ctx)
	defer cancel()
	return r.askIndex(ctx, by)
}

func (r *Replica) askIndex(ctx context.Context, by Proof) (index uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, r.config.RPCTimeout)
	defer cancel()
	err = r.AtLeader(ctx, func(ctx context.Context) (err error) {
		index, err = r.prove(by)(ctx)
		return err
	}, func(ctx context.Context, leader string) (err error) {
		index, err = r.requestIndex(ctx, leader, by)
		return err
	})
	return index, err
}

// ProvesHistory asks another node to prove that it leads a majority, and compares its history with this node's, which stops if they
// differ. The error is consensus.ErrUnanswered if the other node does not prove it.
func (r *Replica) ProvesHistory(ctx context.Context, leader string) error {
	_, err := r.requestIndex(ctx, leader, ByHeartbeats)
	if err != nil && !errors.Is(err, errs.ErrDiverged) {
		return fmt.Errorf("%w: %w", consensus.ErrUnanswered, err)
	}
	return err
}

// requestIndex requests a read index from another node, the leader.
func (r *Replica) requestIndex(ctx context.Context, leader string, by Proof) (uint64, error) {
	applied := r.state.Applied()
	request := binary.BigEndian.AppendUint64([]byte{byte(by)}, applied)
	reply, err := r.peers.Call(ctx, leader, protocol.MethodReadIndex, request)
	if err != nil {
		return 0, fmt.Errorf("%w: ask %s for a read index: %w", errs.ErrNoLeader, leader, err)
	}
	known, err := decodeCommitment(reply)
	if err != nil {
		return 0, fmt.Errorf("%w: %s answers with a read index of %d bytes", err, leader, len(reply))
	}
	// This node has applied only committed entries, so the leader must have committed them too.
	if known.entry.Index < applied || !r.state.Compare(known.applied) {
		return 0, r.config.Diverged(known.applied.Index)
	}
	if known.term != 0 {
		r.raft.Transport.Commit(known.by(leader))
	}
	return known.entry.Index, nil
}

// serveReadIndex answers a node that has applied the log up to an index. If the node is behind, the
// reply also has the leader's commit index, so that the node can apply more without waiting for the
// next heartbeat.
func (r *Replica) serveReadIndex(ctx context.Context, payload []byte) ([]byte, error) {
	if len(payload) != 9 {
		return nil, protocol.ErrMalformed
	}
	c, err := r.raft.IndexFor(ctx, binary.BigEndian.Uint64(payload[1:]), r.prove(Proof(payload[0])))
	if err != nil {
		return nil, err
	}
	return r.commitmentOf(c).encode(), nil
}

// prove returns the function by which this node, the leader, gets a read index.
func (r *Replica) prove(by Proof) func(context.Context) (uint64, error) {
	if by == ByLease {
		return r.raft.LeaseIndex
	}
	return r.raft.ReadIndex
}
