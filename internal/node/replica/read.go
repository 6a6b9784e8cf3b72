package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
)

// ReadMode selects how the leader confirms its leadership before it returns a read index. The
// values are part of the wire protocol.
type ReadMode byte

const (
	// ByHeartbeats uses a round of heartbeats to a quorum (ReadIndex; Ongaro's thesis, section
	// 6.4).
	ByHeartbeats ReadMode = iota
	// ByLease uses the leader lease. It sends no messages while the lease is valid, and relies on
	// clocks.
	ByLease
)

// AwaitReadable blocks until this node's state includes every write that was acknowledged anywhere
// in the cluster before the call.
func (r *Replica) AwaitReadable(ctx context.Context, mode ReadMode) error {
	index, err := r.ReadIndex(ctx, mode)
	if err != nil {
		return err
	}
	return r.AwaitApplied(ctx, index)
}

// ReadSpeculatively is like AwaitReadable with ByHeartbeats, but may call read speculatively while
// it waits for the read index. valid is true if read was called and its result is linearizable,
// because the state had already reached the read index. Otherwise the caller must read again.
func (r *Replica) ReadSpeculatively(ctx context.Context, read func()) (valid bool, err error) {
	applied := r.state.Applied()
	index, err := r.readIndex(ctx, ByHeartbeats, func() {
		if r.readMisses.isLow() { // speculate only while it usually pays off
			applied = r.state.Applied()
			valid = true
			read()
		}
	})
	if err != nil {
		return false, err
	}
	missed := index > applied
	r.readMisses.record(missed)
	return valid && index <= applied, r.AwaitApplied(ctx, index)
}

// ReadIndex returns the log index that this node must apply before a linearizable read. It retries
// until the leader responds, ctx is done, or the node stops. The first attempt nearly always
// succeeds, so that path allocates as little as possible.
func (r *Replica) ReadIndex(ctx context.Context, mode ReadMode) (uint64, error) {
	return r.readIndex(ctx, mode, nil)
}

// readIndex implements ReadIndex. If the first attempt must wait for a request that another
// goroutine sends, it first calls beforeWait, which may be nil.
func (r *Replica) readIndex(ctx context.Context, mode ReadMode, beforeWait func()) (uint64, error) {
	changed := r.LeaderChanged()
	alreadyDone := ctx.Err() != nil
	index, err := r.tryReadIndex(ctx, mode, beforeWait)
	switch {
	case err == nil:
		return index, nil
	case alreadyDone: // ctx was done before the attempt, so the leader is not to blame
		return 0, errs.ContextError(ctx)
	}
	ctx, cancel := r.config.UntilStopped(ctx)
	defer cancel()
	for try := 0; ; try++ {
		if stop := r.PauseForLeader(ctx, try, changed); stop != nil {
			if errors.Is(stop, errTryOtherNode) && errors.Is(err, errs.ErrNoLeader) {
				return 0, err // err already explains the failure
			}
			if ctx.Err() != context.Canceled { // unlike a cancellation, a timeout suggests that there is no leader
				stop = errs.WithCause(errs.ErrNoLeader, stop)
			}
			return 0, session.GaveUp(stop, err)
		}
		changed = r.LeaderChanged()
		if index, err = r.TryReadIndex(ctx, mode); err == nil {
			return index, nil
		}
	}
}

// TryReadIndex makes one attempt to get a read index. With ByHeartbeats, all reads that are waiting
// on this node share one request to the leader. At the leader, the requests that need heartbeats
// share one round.
func (r *Replica) TryReadIndex(ctx context.Context, mode ReadMode) (uint64, error) {
	return r.tryReadIndex(ctx, mode, nil)
}

// tryReadIndex implements TryReadIndex. If the caller must wait for a request that another
// goroutine sends, it first calls beforeWait, which may be nil.
func (r *Replica) tryReadIndex(ctx context.Context, mode ReadMode, beforeWait func()) (uint64, error) {
	switch {
	case mode == ByLease: // lease reads do not share requests; each is sent below
	case r.raft.Leader() == r.config.Address:
		return r.raft.ReadIndexWhile(ctx, beforeWait)
	case r.readIndexes.Claim(): // no other read is in flight, so ask the leader directly, below
		defer r.readIndexes.Release()
	default: // share the next request with the other waiting reads
		return r.readIndexes.DoWhile(ctx, beforeWait)
	}
	ctx, cancel := r.config.UntilStopped(ctx)
	defer cancel()
	return r.fetchReadIndex(ctx, mode)
}

// fetchReadIndex gets a read index from the leader, which may be this node, within RPCTimeout.
func (r *Replica) fetchReadIndex(ctx context.Context, mode ReadMode) (index uint64, err error) {
	ctx, cancel := sched.WithTimeout(ctx, r.config.RPCTimeout)
	defer cancel()
	err = r.AtLeader(ctx, func(ctx context.Context) (err error) {
		index, err = r.readIndexFunc(mode)(ctx)
		return err
	}, func(ctx context.Context, leader string) (err error) {
		index, err = r.requestReadIndex(ctx, leader, mode)
		return err
	})
	return index, err
}

// VerifyHistoryWith asks another node to confirm its leadership with a quorum, and compares that
// node's history with this node's history. If the histories differ, this node stops with
// errs.ErrDiverged. If leadership is not confirmed, the error is consensus.ErrUnanswered.
func (r *Replica) VerifyHistoryWith(ctx context.Context, leader string) error {
	_, err := r.requestReadIndex(ctx, leader, ByHeartbeats)
	if err != nil && !errors.Is(err, errs.ErrDiverged) {
		return fmt.Errorf("%w: %w", consensus.ErrUnanswered, err)
	}
	return err
}

// requestReadIndex requests a read index from the leader, which is another node. The reply also
// shows whether this node's history has diverged from the leader's. If so, the node stops.
func (r *Replica) requestReadIndex(ctx context.Context, leader string, mode ReadMode) (uint64, error) {
	request := r.voucher.vouchFor(leader, mode)
	reply, err := r.askForReadIndex(ctx, leader, mode, request)
	if err != nil {
		return 0, fmt.Errorf("%w: ask %s for a read index: %w", errs.ErrNoLeader, leader, err)
	}
	commit, err := decodeCommitment(reply)
	if err != nil {
		return 0, fmt.Errorf("%w: %s answers with a read index of %d bytes", err, leader, len(reply))
	}
	// This node has diverged if it has applied entries beyond the leader's read index, or if the
	// leader's last applied entry contradicts this node's history (Compare returns false).
	if commit.entry.Index < request.applied || !r.state.Compare(commit.applied) {
		return 0, r.config.Diverged(commit.applied.Index)
	}
	// The leader sends its term only if this node is behind. Tell raft that the entry is committed,
	// so that this node applies it without waiting for the next AppendEntries request.
	if commit.term != 0 {
		r.raft.Transport.Commit(commit.toCommitted(leader))
	}
	return commit.entry.Index, nil
}

// serveReadIndex serves a follower's request for a read index. The payload is the ReadMode and the
// follower's applied index. If the follower is behind, the reply also carries the leader's term and
// the entry's term. With those, the follower can treat the entry as committed without waiting for
// the next AppendEntries request.
func (r *Replica) serveReadIndex(ctx context.Context, payload []byte) ([]byte, error) {
	if len(payload) != 1+8 {
		return nil, protocol.ErrMalformed
	}
	mode := ReadMode(payload[0])
	followerApplied := binary.BigEndian.Uint64(payload[1:])
	c, err := r.raft.IndexFor(ctx, followerApplied, r.readIndexFunc(mode))
	if err != nil {
		return nil, err
	}
	return r.commitmentOf(c).encode(), nil
}

// readIndexFunc returns the function with which the leader gets a read index in this mode.
func (r *Replica) readIndexFunc(mode ReadMode) func(context.Context) (uint64, error) {
	if mode == ByLease {
		return r.raft.LeaseIndex
	}
	return r.raft.ReadIndex
}
