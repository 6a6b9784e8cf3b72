package consensus

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/sched"
)

// ReadIndex returns the index that a member must have applied before it serves a linearizable read.
// It reads this leader's commit index, and then confirms that this member was the leader at that
// time: a majority still follows it in the same term (Ongaro's thesis, section 6.4). Calls that
// arrive during one confirmation share the next one. With distant followers, confirmations overlap.
//
// hashicorp/raft has no read index. Its VerifyLeader also counts replies to heartbeats that were
// sent before the call (see [Acks]), and its Barrier writes to the log.
func (r *Raft) ReadIndex(ctx context.Context) (uint64, error) { return r.ReadIndexWhile(ctx, nil) }

// ReadIndexWhile is like ReadIndex. If the caller must wait for another goroutine's heartbeat
// round, it first calls beforeWait, which may be nil.
func (r *Raft) ReadIndexWhile(ctx context.Context, beforeWait func()) (uint64, error) {
	if ctx.Err() != nil {
		return 0, r.config.Cause(ctx)
	}
	if index, alone := r.singleNodeIndex(); alone {
		return index, nil
	}

	if r.reads.Claim() { // no round is running, so try the fast path on this goroutine
		index, ok := r.indexByProbes()
		r.reads.Release()
		if ok {
			return index, nil
		}
	}
	return r.reads.DoWhile(ctx, beforeWait)
}

// indexByProbes is the fast path of readIndex: it confirms leadership on this goroutine, over
// dedicated heartbeat connections; see [probePool]. If ok is false, the caller must use the slow
// path, which also determines the error.
func (r *Raft) indexByProbes() (index uint64, ok bool) {
	term, err := r.Term()
	if err != nil {
		return 0, false
	}
	if index, err = r.lastCommittedWrite(); err != nil {
		return 0, false
	}

	t := r.Transport
	lastSent := t.Acks.Latest()
	if !t.probes.ask(r.Servers(), term) || !r.majorityAckedAfter(term, lastSent) {
		return 0, false
	}

	current, err := r.Term()
	return index, err == nil && current == term
}

// singleNodeIndex is readIndex for a single-node cluster, which needs no heartbeats. Like
// readIndex, it reads the commit index before it confirms leadership.
func (r *Raft) singleNodeIndex() (index uint64, alone bool) {
	if !r.isSingleNodeLeader() {
		return 0, false
	}

	term, err := r.Term()
	if err != nil {
		return 0, false
	}
	if index, err = r.lastCommittedWrite(); err != nil || !r.isSingleNodeLeader() {
		return 0, false
	}

	current, err := r.Term()
	return index, err == nil && current == term
}

// isSingleNodeLeader reports whether this leader is the only member of its cluster. It caches the
// result, because reading raft's configuration allocates.
//
// The cache is safe to use. raft reports each new member to observers right after it switches to
// the new configuration, and before its main goroutine does anything else (raft.go,
// appendConfigurationEntry). Until then the new member can neither commit an entry nor become the
// leader, because a two-member cluster needs both votes.
func (r *Raft) isSingleNodeLeader() bool {
	generation := r.memberChanges.Load() // load before calling Servers
	switch generation {
	case r.aloneGeneration.Load():
		return true
	case r.sharedGeneration.Load():
		return false // safe if stale: the caller falls back to a heartbeat round
	}

	servers := r.Servers()
	alone := len(servers) == 1 && servers[0].Suffrage == raft.Voter && string(servers[0].ID) == r.config.Self
	if alone {
		r.aloneGeneration.Store(generation)
	} else {
		r.sharedGeneration.Store(generation)
	}
	return alone
}

// readIndex runs one round of the read index protocol.
func (r *Raft) readIndex(ctx context.Context) (uint64, error) {
	if index, ok := r.indexByProbes(); ok {
		return index, nil
	}

	term, err := r.Term()
	if err != nil {
		return 0, err
	}
	index, err := r.lastCommittedWrite()
	if err != nil {
		return 0, err
	}
	if err := r.confirmLeadership(ctx, term); err != nil {
		return 0, err
	}
	return index, nil
}

// LeaseIndex is like ReadIndex, but skips the heartbeat round while the leader lease is valid. There
// is no lease before the first call in a term; see binding.go.
func (r *Raft) LeaseIndex(ctx context.Context) (uint64, error) {
	r.Transport.Acks.wantLease(r.CurrentTerm())
	if index, leased, err := r.leaseIndex(); leased || err != nil {
		return index, err
	}
	return r.ReadIndex(ctx)
}

// UnconfirmedIndex is ReadIndex without a proof of leadership. The entry is committed, but a later
// leader may have committed more.
func (r *Raft) UnconfirmedIndex(context.Context) (uint64, error) {
	if _, err := r.Term(); err != nil {
		return 0, err
	}
	return r.lastCommittedWrite()
}

// IndexFor returns a read index for a follower whose applied index is applied. read is ReadIndex or
// LeaseIndex, or UnconfirmedIndex if no read depends on it. If the follower is behind the index,
// the result includes the leader's term and the entry's term. With these, [Transport.Commit] can
// tell the follower's raft that the entry is committed. Otherwise the terms are 0.
func (r *Raft) IndexFor(
	ctx context.Context, applied uint64, read func(context.Context) (uint64, error),
) (Committed, error) {
	r.AwaitReady(ctx)
	term := r.CurrentTerm() // before leadership is confirmed
	index, err := read(ctx)
	c := Committed{Leader: r.config.Self, Index: index}
	if err != nil || index <= applied {
		return c, err
	}

	var entry raft.Log
	if r.stores.Log.GetLog(index, &entry) == nil && r.CurrentTerm() == term {
		c.Term = term
		c.EntryTerm = entry.Term
	}
	return c, nil
}

// leaseIndex returns the read index without a heartbeat round. The index may be used only if leased
// is true: a majority has accepted a binding request within the lease duration, and no voter may
// campaign at this leader's request; see awaitElection.
func (r *Raft) leaseIndex() (index uint64, leased bool, err error) {
	term, err := r.Term()
	if err != nil {
		return 0, false, err
	}
	if index, err = r.lastCommittedWrite(); err != nil {
		return 0, false, err
	}

	leased = r.majority(func(a Ack) bool {
		return a.binding && a.Term == term && time.Since(a.Sent) < r.leaseDuration(a.Stickiness)
	})
	// Checked last: a transfer may have just started, and a deposed leader may have counted the
	// majority in its successor's configuration.
	return index, leased && r.transferTerm.Load() != term && r.leadsIn(term), nil
}

// leaseDuration returns how long a leader may rely on a follower's heartbeat reply. stickiness is
// the follower's HeartbeatTimeout, during which it votes for no other candidate. It may be shorter
// than this member's HeartbeatTimeout, and the lease then shrinks in proportion. That preserves the
// margin for clock drift.
func (r *Raft) leaseDuration(stickiness time.Duration) time.Duration {
	leaseRatio := float64(r.config.LeaderLease) / float64(r.config.HeartbeatTimeout)
	return min(r.config.LeaderLease, time.Duration(leaseRatio*float64(stickiness)))
}

// lastCommittedWrite returns the index of the last committed entry that reaches the state machine.
// A read must wait for that index, and not only for this member's applied index: another member may
// have applied more, and values that were read there must be visible here.
//
// Later committed entries never reach the state machine, so a wait for them would block forever.
// All entries of earlier terms were applied before the leader became ready.
func (r *Raft) lastCommittedWrite() (uint64, error) {
	applied := r.stores.State.Applied()
	for i := r.CommitIndex(); i > applied; i-- {
		isWrite, err := r.stores.Log.IsStateMachineEntry(i)
		switch {
		case errors.Is(err, raft.ErrLogNotFound): // the entry has since been applied and compacted
			return r.stores.State.Applied(), nil
		case err != nil:
			return 0, fmt.Errorf("read log entry %d: %w", i, err)
		case isWrite:
			return i, nil
		}
	}
	return applied, nil
}

// confirmLeadership waits until a majority has accepted heartbeats of this term that were sent
// after the call.
func (r *Raft) confirmLeadership(ctx context.Context, term uint64) error {
	t := r.Transport
	lastSent := t.Acks.Latest()
	epoch := r.Epoch() // canceled when the leader may have changed
	t.Probe(r.OtherVoters(), term)

	timeout := time.NewTimer(sched.Extend(r.config.Timeout))
	defer timeout.Stop()
	for {
		changed := t.Acks.Changed() // before checking the answers
		if r.majorityAckedAfter(term, lastSent) {
			break
		}
		select {
		case <-changed:
		case <-epoch.Done():
			return ErrNotLeading
		case <-timeout.C:
			return fmt.Errorf("%w: no majority answers after %v", errs.ErrNoLeader, r.config.Timeout)
		case <-ctx.Done():
			return r.config.Cause(ctx)
		}
	}

	// Check the term again: the only voter of a cluster has sent no heartbeats.
	if current, err := r.Term(); err != nil || current != term {
		return ErrNotLeading
	}
	return nil
}

// majorityAckedAfter reports whether a majority has accepted requests of this term that were sent
// after the request with the sequence number lastSent; see [Acks.Latest].
func (r *Raft) majorityAckedAfter(term, lastSent uint64) bool {
	return r.majority(func(a Ack) bool { return a.Term == term && a.Number > lastSent })
}

// majority reports whether ok is true for the latest Ack of a majority of the current voters.
func (r *Raft) majority(ok func(Ack) bool) bool {
	return r.Transport.Acks.Majority(raft.ServerID(r.config.Self), r.Servers(), ok)
}
