package admin

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/membership/placement"
)

// A removal is one attempt to remove a member. It can take several configuration changes, its steps:
// successor.go chooses them, and quorum.go decides when one may take a vote away.
type removal struct {
	membership.Change
	arrived time.Time // when this leader got the request; TimeLeft counts from then
	since   uint64    // the index of the first log entry after the request; see leaveRequests

	step         removalStep // the latest step
	submitted    bool        // step has passed its checks
	previousStep uint64      // the commit index after the latest step that is committed; 0 if there is none

	// promoted lists the standbys that the steps have promoted. They get no second chance: a member that
	// is in time for every other barrier would be promoted and demoted forever. A voter that was only
	// demoted may return, because its successor can fail.
	promoted []string
}

// A removalStep is one configuration change of a removal.
type removalStep struct {
	first     placement.Change // must precede the removal; the zero value means the removal itself
	obstacle  string           // why no standby takes the vote, although the policy wants one
	noStandby bool             // no standby could take the vote, however long the voter waits
}

// remove removes a member. If the member is this leader, remove transfers leadership instead, and
// the caller retries at the new leader.
func (l *Leader) remove(ctx context.Context, c membership.Change) error {
	arrived := time.Now()

	_, member := consensus.Find(l.Servers(), c.Address)
	switch {
	case !member && c.Again: // an earlier attempt has removed it; wait until that is committed
		return l.Barrier(ctx)
	case !member:
		return fmt.Errorf("%w: %s", errs.ErrNotMember, c.Address)
	case c.Address != l.config.Address:
		// If the remaining voters would have no quorum, first make the promotions that were deferred.
		l.promoteToReplace(ctx, c.Address)
	}

	term, err := l.Term()
	if err != nil {
		return err
	}
	r := &removal{
		Change:  c,
		arrived: arrived,
		since:   l.leaveRequests.since(c, term, l.LastIndex()+1),
	}
	err = l.reconfigureInSync(ctx, c, func(servers []raft.Server) (consensus.Change, error) {
		return l.nextStep(ctx, servers, r)
	})

	// This follows a refused handover. It may wait for a voter that is down, so it blocks no change.
	if errors.Is(err, errs.ErrPeerRefused) {
		l.config.OnNoSuccessor(ctx)
	}
	if err != nil {
		return err
	}

	l.leaveRequests.forget(c.Address)
	l.warnOfLostVote(c.Address, r.step.obstacle)
	l.NotifyRemoved(c.Address)
	return nil
}

// nextStep returns the next configuration change of r. Each step is planned anew, because a member
// may have failed meanwhile. The exception is the promotion after a demotion: until then the quorum
// can depend on the leaving voter, which may stop at any moment, and planning waits for members.
//
// Other changes come between the steps only while r waits for its quorum. Otherwise voters that leave
// together would use up each other's promotions, and one of them might never finish.
func (l *Leader) nextStep(ctx context.Context, servers []raft.Server, r *removal) (_ consensus.Change, err error) {
	demoted := r.submitted && r.step.first.Kind == placement.Demote // finishStep clears submitted
	if r.submitted {
		l.finishStep(r)
	}

	if demoted {
		r.step = r.promotionOf(r.step.first.By)
	} else if r.step, err = l.planStep(ctx, servers, r); err != nil {
		return consensus.Change{}, err
	}

	change, err := l.prepareStep(ctx, servers, r)
	r.submitted = err == nil
	return change, err
}

// finishStep records that r.step, a promotion or a demotion, is committed.
func (l *Leader) finishStep(r *removal) {
	l.reportPlacement(r.step.first)

	r.submitted = false
	r.previousStep = l.config.Raft.CommitIndex()
	if r.step.first.Kind == placement.Promote {
		r.promoted = append(r.promoted, r.step.first.Address)
	}
}

// prepareStep checks r.step, and returns its configuration change.
func (l *Leader) prepareStep(ctx context.Context, servers []raft.Server, r *removal) (consensus.Change, error) {
	first := r.step.first
	remove := consensus.Change{Kind: consensus.RemoveServer, Server: r.Address}

	switch s, member := consensus.Find(servers, r.Address); {
	case !member:
		return consensus.Change{}, nil
	case first.Kind == placement.Promote:
		return consensus.Change{Kind: consensus.AddVoter, Server: first.Address, More: true}, nil
	case first.Kind == placement.Demote:
		if err := l.checkQuorumWithout(ctx, servers, first.Address, r.syncIndex()); err != nil {
			return consensus.Change{}, err
		}
		demote := consensus.Change{Kind: consensus.DemoteVoter, Server: first.Address, More: true}
		return demote, l.recordStandby(ctx, first.Address)
	case r.Address == l.config.Address:
		// The handover takes its turn like a change. Otherwise it would abort another voter's step.
		return consensus.Change{}, l.handOver(ctx)
	case s.Suffrage != raft.Voter, r.Force: // this leader remains as a voter
		return remove, nil
	}
	return remove, l.checkQuorumWithout(ctx, servers, r.Address, r.syncIndex())
}

// stopsWithin reports whether the voter will stop within d, whether or not it has been removed.
func (r *removal) stopsWithin(d time.Duration) bool {
	return r.TimeLeft != 0 && r.TimeLeft-time.Since(r.arrived) < d
}

// syncIndex returns the index of the entry that the remaining quorum must store before r.step.
//
// A stopping voter that has no standby to wait for needs no entry from after its request. The writes
// depend on the remaining voters anyway once it has stopped. If it waited for one that lags, it would
// stay a member for good. A refusal cancels that exception, because a voter has already failed to respond.
func (r *removal) syncIndex() uint64 {
	awaitsStandby := r.Stop == membership.StopFirstRequest && !r.step.noStandby
	if r.AwaitSync || r.Stop == membership.StopAfterRefusal || awaitsStandby {
		return max(r.since, r.previousStep)
	}
	return r.previousStep
}

// warnOfLostVote warns if an obstacle has kept a voter from passing its vote on.
func (l *Leader) warnOfLostVote(left, obstacle string) {
	if obstacle == "" {
		return
	}
	l.config.Warn(fmt.Errorf("the number of voters is now %d, because %s; stop no other voter until 'skiff placement plan' prints nothing",
		len(consensus.Voters(l.Servers())), obstacle), "a voter has left without a successor", "member", left)
}

// leaveRequests remembers where this leader's log ended when each member first asked to leave. All
// attempts of a stopping voter then wait for the same entry, or a member that always lags would never
// store it in time. The voter's own log would not do: if it lags, a member that hung before the request
// has its entries.
//
// The zero value is ready to use. It is safe for concurrent use.
type leaveRequests struct {
	mu      sync.Mutex
	term    uint64
	indexes map[string]uint64 // by address
}

// since returns the index of the first entry after the request c, or after the refused request that c
// repeats in the same term. nextIndex follows the end of the log.
func (q *leaveRequests) since(c membership.Change, term, nextIndex uint64) uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()

	if q.term != term {
		q.term = term
		q.indexes = map[string]uint64{}
	}
	if c.Stop != membership.StopAfterRefusal || q.indexes[c.Address] == 0 {
		q.indexes[c.Address] = nextIndex
	}
	return q.indexes[c.Address]
}

// forget drops the request of a member that has been removed.
func (q *leaveRequests) forget(address string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.indexes, address)
}
