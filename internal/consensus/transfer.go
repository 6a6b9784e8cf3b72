package consensus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/limiter"
	"github.com/skiffdb/skiff/internal/base/problem"
)

var (
	// ErrTransferring means that this leader accepts no changes because a leadership transfer is in
	// progress.
	ErrTransferring = fmt.Errorf("%w: leadership is being transferred", errs.ErrNoLeader)
	// ErrNoCandidate means that no reachable voter can take over leadership.
	ErrNoCandidate = errors.New("no other voter answers")
	// ErrDeclined marks an error after which a request to campaign certainly has no effect, now or
	// later: it was not sent, or the voter has refused it.
	ErrDeclined = errors.New("no election was started")

	errNotInTime = errors.New("not within an election timeout")
)

// Transferring reports whether this leader is transferring its leadership. It must accept no writes
// during a transfer, because it is waiting for the target to catch up.
func (r *Raft) Transferring() bool { return r.transferring.Load() }

// Transfer transfers leadership to a voter, as in Ongaro's thesis, section 3.10. This leader stops
// accepting writes, waits until the target has all entries, and asks the target to campaign
// immediately. If to is "", Transfer tries the voters in order of their match index, and breaks
// ties by the most recent reply. It skips unreachable voters, because writes are blocked while it
// waits.
//
// hashicorp/raft has its own transfer (raft.go, leadershipTransfer), which has three faults:
//   - It checks in a busy loop whether the target has all entries.
//   - It can hang permanently. That happens if a transfer starts while a request of an earlier
//     transfer is still pending, as with an unresponsive follower, and the term then changes. The
//     process then rejects all writes whenever it is the leader again.
//   - Its request carries no term. A delayed request would start an election against a leader that
//     relies on its lease.
func (r *Raft) Transfer(ctx context.Context, to string) error {
	if !r.IsLeader() { // only a leader knows which voters are reachable
		return fmt.Errorf("%w: %w", errs.ErrNoLeader, raft.ErrLeadershipLost)
	}

	t := r.Transport
	candidates := slices.DeleteFunc(t.Acks.Freshest(r.OtherVoters()), func(s raft.Server) bool {
		requested := to == "" || string(s.ID) == to
		return t.Unreachable(s.ID) || !requested
	})
	if len(candidates) == 0 {
		return ErrNoCandidate
	}
	term := r.CurrentTerm()
	slices.SortStableFunc(candidates, func(a, b raft.Server) int {
		return cmp.Compare(t.Match.Index(b.ID, term), t.Match.Index(a.ID, term))
	})

	if !r.transferring.CompareAndSwap(false, true) {
		return ErrTransferring
	}
	defer r.transferring.Store(false)
	r.awaitProposals(ctx)

	var err error
	for _, c := range candidates {
		askToCampaign := func(ctx context.Context) <-chan error {
			answer := make(chan error, 1)
			if !r.pending.Go(func() { answer <- r.config.Node.AskToCampaign(ctx, string(c.ID), term) }) {
				answer <- errNotSubmitted
			}
			return answer
		}
		err = r.transferTo(ctx, c, term, askToCampaign)
		if err == nil || errors.Is(err, errs.ErrNoLeader) || ctx.Err() != nil {
			return err
		}
		err = problem.Mark(problem.NoSuccessor, &TransferError{To: string(c.ID), Err: err})
	}
	return err
}

// AwaitReachable waits until a heartbeat to a peer has succeeded. It returns false if ctx is done
// first, or if this member is no longer the leader.
func (r *Raft) AwaitReachable(ctx context.Context, peer raft.ServerID) bool {
	for {
		epoch := r.Epoch() // canceled when the leader may have changed
		unreachable, nextHeartbeat := r.Transport.liveness.unreachable(peer)
		if !unreachable || !r.IsLeader() {
			return !unreachable
		}
		select {
		case <-nextHeartbeat:
		case <-epoch.Done():
		case <-ctx.Done():
			return false
		}
	}
}

// unlessTransferring calls commit, which appends an entry other than a proposal, or returns
// ErrTransferring. It holds a ticket, so that a transfer either waits for the entry or refuses it.
func (r *Raft) unlessTransferring(commit func() error) error {
	ticket := r.proposals.BeginUrgent()
	defer r.proposals.End(ticket, false)

	if r.Transferring() {
		return ErrTransferring
	}
	return commit()
}

// awaitProposals waits for the proposals that were accepted before the transfer. If raft appended
// one after the request to campaign, the target would lack it, and lose the election.
//
// raft reports only when an entry is applied, which can be much later than its append. So the wait is
// short, and its timeout does not fail the transfer.
func (r *Raft) awaitProposals(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, r.TransferTimeout()/4)
	defer cancel()
	select {
	case <-r.proposals.Idle():
	case <-ctx.Done():
	}
}

// TransferTimeout returns the election timeout for a transfer. The target syncs its term and vote
// before it deposes this leader, and its disk is probably as slow as this one. Under overload, it
// must first receive the entries in flight; giving up on that would cost an election as well. The
// timeout is bounded, because writes wait for the transfer.
func (r *Raft) TransferTimeout() time.Duration {
	configured := r.config.ElectionTimeout
	needed := writeMargin * r.writeLatency()
	if r.Load() != limiter.Normal {
		needed += 4 * configured
	}
	return max(configured, min(needed, 8*configured))
}

// TransferError means that a voter did not take over leadership.
type TransferError struct {
	To  string
	Err error
}

func (e *TransferError) Error() string {
	return fmt.Sprintf("%s does not take leadership: %v", e.To, e.Err)
}

func (e *TransferError) Unwrap() error { return e.Err }

// transferTo waits until a voter has all of this leader's entries, and then asks it to campaign. It
// returns nil when this member is no longer the leader. Each of the two steps may take an election
// timeout.
func (r *Raft) transferTo(
	ctx context.Context, to raft.Server, term uint64, askToCampaign func(context.Context) <-chan error,
) error {
	withElectionTimeout := func(step func(context.Context) error) error {
		ctx, cancel := context.WithTimeoutCause(ctx, r.TransferTimeout(), errNotInTime)
		defer cancel()
		return step(ctx)
	}
	if err := withElectionTimeout(func(ctx context.Context) error { return r.awaitMatch(ctx, to, term) }); err != nil {
		return err
	}
	return withElectionTimeout(func(ctx context.Context) error { return r.awaitElection(ctx, term, askToCampaign) })
}

// awaitMatch waits until a voter has all entries of this leader's log.
func (r *Raft) awaitMatch(ctx context.Context, voter raft.Server, term uint64) error {
	match := &r.Transport.Match
	for {
		matchAdvanced := match.Changed()
		epoch := r.Epoch() // canceled when the leader may have changed
		if !r.leadsIn(term) {
			return fmt.Errorf("%w: %w", errs.ErrNoLeader, raft.ErrLeadershipLost)
		}
		if match.Index(voter.ID, term) >= r.LastIndex() {
			return nil
		}
		select {
		case <-matchAdvanced:
		case <-epoch.Done():
		case <-ctx.Done():
			return r.config.Cause(ctx)
		}
	}
}

// awaitElection asks a voter to campaign, and waits until this member is deposed or the voter
// refuses. It repeats the request periodically: if a heartbeat arrives while raft handles the
// request, raft does not become a candidate (raft.go, timeoutNow).
//
// The voter's election overrides the promises on which the lease rests, and a request may arrive
// arbitrarily late. So lease reads stay off for the rest of the term, unless every request of the
// term was declined.
func (r *Raft) awaitElection(ctx context.Context, term uint64, askToCampaign func(context.Context) <-chan error) error {
	earlier := r.transferTerm.Swap(term) // no other transfer runs concurrently

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answer := askToCampaign(ctx) // nil while no request is in flight
	attempts := 1
	retry := time.NewTicker(r.config.ElectionTimeout / 4)
	defer retry.Stop()

	for {
		epoch := r.Epoch() // canceled when the leader may have changed
		if !r.leadsIn(term) {
			return nil
		}
		select {
		case err := <-answer:
			// a repeated request may fail because the voter is already a candidate
			if err != nil && attempts == 1 && r.leadsIn(term) {
				if errors.Is(err, ErrDeclined) {
					r.transferTerm.Store(earlier)
				}
				return err
			}
			answer = nil
		case <-retry.C:
			if answer == nil {
				answer = askToCampaign(ctx)
				attempts++
			}
		case <-epoch.Done():
		case <-ctx.Done():
			return r.config.Cause(ctx)
		}
	}
}
