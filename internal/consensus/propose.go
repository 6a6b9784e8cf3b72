package consensus

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/limiter"
	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// NotProposedError means that an entry is not in the log, and never will be.
type NotProposedError struct{ Err error }

func (e *NotProposedError) Error() string { return e.Err.Error() }
func (e *NotProposedError) Unwrap() error { return e.Err }

// maxProposals limits the proposals in flight in raft. It is enough to fill raft's pipeline.
// Without a limit, thousands of clients could keep raft's queue full for so long that some
// proposals would time out as if raft were hung, and raft's other work would wait behind them.
const maxProposals = 1024

// entryCost is added to the size of each proposal. By default raft syncs at most 64 entries at a
// time, however small they are, and that many should fill the smallest window, of 16 KiB.
const entryCost = 256

// Propose appends an entry to the log, if this member is the leader, and returns the state
// machine's response. Only Data and Extensions of the entry are used. After an error other than a
// [NotProposedError], the entry may have been committed, or may still be.
//
// raft cannot withdraw an entry. So under overload, proposals wait in a [limiter.Queue].
func (r *Raft) Propose(ctx context.Context, entry raft.Log) (any, error) {
	queuedAt, size := time.Now(), len(entry.Data)+entryCost
	ticket, err := r.proposals.Begin(ctx, size, r.Epoch().Done())
	switch {
	case errors.Is(err, limiter.ErrInterrupted):
		return nil, &NotProposedError{ErrLeaderChanged}
	case errors.Is(err, limiter.ErrStuck):
		return nil, &NotProposedError{fmt.Errorf("%w: %w", errs.ErrNoLeader, err)}
	case err != nil:
		return nil, &NotProposedError{r.config.Cause(ctx)}
	}
	response, err := r.propose(ctx, entry, ticket)
	if err != nil && ctx.Err() != nil {
		r.proposals.GaveUp(queuedAt, size)
	}
	return response, err
}

// ProposeUrgent is like Propose, but never waits in the queue. The caller must bound such proposals.
func (r *Raft) ProposeUrgent(ctx context.Context, entry raft.Log) (any, error) {
	return r.propose(ctx, entry, r.proposals.BeginUrgent())
}

// Load reports whether this member, as the leader, keeps up with its proposals.
func (r *Raft) Load() limiter.Load { return r.proposals.Load() }

// SyncTime estimates how long the syncs take for which a commit waits. A follower knows only its own
// disk. The leader also counts a whole commit, which includes a follower's sync.
func (r *Raft) SyncTime() time.Duration {
	if r.IsLeader() {
		return max(r.writeLatency(), r.proposals.RoundTrip())
	}
	return r.writeLatency()
}

// propose submits an entry that has a ticket. It returns the ticket when raft has finished with the
// entry, which may be after the caller has given up.
func (r *Raft) propose(ctx context.Context, entry raft.Log, ticket limiter.Ticket) (any, error) {
	if err := r.mayPropose(); err != nil { // with the ticket, so that a transfer either waits for this proposal or refuses it
		r.proposals.End(ticket, false)
		return nil, &NotProposedError{err}
	}
	var response any // not a named result: the goroutine may set it after propose has returned
	err := r.awaitWhileLeading(ctx, func() (err error) {
		syncutil.GrowStack()
		defer func() { r.proposals.End(ticket, err == nil) }()
		response, err = r.apply(ctx, entry)
		return err
	})
	if errors.Is(err, errNotSubmitted) {
		r.proposals.End(ticket, false) // the function above never ran
		err = &NotProposedError{err}
	}
	if err != nil {
		return nil, err
	}
	return response, nil
}

// mayPropose returns an error unless this member is the leader, and accepts writes.
func (r *Raft) mayPropose() error {
	switch {
	case r.Transferring():
		return ErrTransferring
	case !r.IsLeader():
		return ErrNotLeading
	}
	return nil
}

// apply submits an entry to raft's queue, and returns the state machine's response. It retries
// after an enqueue timeout as long as other proposals are completing.
func (r *Raft) apply(ctx context.Context, entry raft.Log) (any, error) {
	for {
		completedBefore := r.proposals.Ended()
		f := r.raft.Load().ApplyLog(entry, r.config.Timeout)
		err := r.wait(f)
		switch {
		case err == nil:
			return f.Response(), nil
		case errors.Is(err, raft.ErrEnqueueTimeout) && r.proposals.Ended() != completedBefore && ctx.Err() == nil:
			// raft is busy but not hung: retry.
		case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrEnqueueTimeout):
			return nil, &NotProposedError{lostLeadership(err)}
		default:
			return nil, lostLeadership(err)
		}
	}
}

// awaitWhileLeading runs call, which calls into raft, on another goroutine, and returns its result.
// It returns early when ctx is done, another member becomes the leader, or this leader's disk
// stalls. raft would eventually respond too, but may first write the new leader's entries to disk,
// or wait for the state machine.
func (r *Raft) awaitWhileLeading(ctx context.Context, call func() error) error {
	done := make(chan error, 1)
	if !r.pending.Go(func() { done <- call() }) {
		return errNotSubmitted
	}
	for {
		epoch := r.Epoch() // canceled when the leader may have changed
		leader := r.Leader()
		otherLeads := leader != "" && leader != r.config.Self
		if otherLeads || r.leaderStalled.Load() {
			return ErrLeaderChanged
		}
		select {
		case err := <-done:
			return err
		case <-epoch.Done():
		case <-ctx.Done():
			return r.config.Cause(ctx)
		}
	}
}
