package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/membership/placement"
)

// Under a placement policy, a live voter passes its vote to a standby before it is removed. The
// policy's controller would be too late: it acts only after the voters have been unchanged for 1.75
// times ReplaceAfter, and during a rollout they change more often. Two rules hold:
//   - No removal waits for a standby for more than a moment. If none is ready, the voter is removed
//     without a successor.
//   - No standby is promoted while a voter is lost, because the quorum would then depend on the
//     standby. The lost voter is demoted first.

// errRemovesLeader aborts a configuration change that the next leader has to make.
var errRemovesLeader = errors.New("the leader cannot remove itself")

// A removalStep is one configuration change of a removal.
type removalStep struct {
	first    placement.Change // must precede the removal; the zero value means the removal itself
	notReady []string         // standbys that the policy needed, but that were not in sync
}

// remove removes a member. If the member is this leader, remove transfers leadership instead, and
// the caller retries at the new leader.
func (l *Leader) remove(ctx context.Context, c membership.Change) error {
	_, member := consensus.Find(l.Servers(), c.Address)
	switch {
	case !member && c.Again: // an earlier attempt has removed it; wait until that is committed
		return l.Barrier(ctx)
	case !member:
		return fmt.Errorf("%w: %s", errs.ErrNotMember, c.Address)
	case c.Address != l.config.Address:
		// If the remaining voters would have no quorum, first make the promotions that were deferred.
		l.promoteToReplace(ctx, c.Address)
	case !l.mayPassVote(c):
		return l.handOver(ctx)
	}
	// Each step decides anew, because another voter that leaves may have used the last promotion.
	for {
		var step removalStep
		err := l.Reconfigure(ctx, func(servers []raft.Server) (change consensus.Change, err error) {
			if s, member := consensus.Find(servers, c.Address); member && s.Suffrage == raft.Voter && l.mayPassVote(c) {
				step = l.planRemoval(ctx, servers, c.Address)
			}
			return l.prepareStep(ctx, servers, c, step.first)
		})
		switch {
		case errors.Is(err, errRemovesLeader):
			return l.handOver(ctx)
		case err != nil:
			return err
		case step.first.Kind == placement.None:
			l.warnOfLostVote(c.Address, step.notReady)
			l.NotifyRemoved(c.Address)
			return nil
		}
		l.reportPlacement(step.first)
	}
}

// mayPassVote reports whether the removal c may be preceded by the promotion of a standby.
func (l *Leader) mayPassVote(c membership.Change) bool {
	if c.Force || !slices.ContainsFunc(l.placementMembers(c.Address), isStandby) {
		return false
	}
	_, hasPolicy := l.config.Policy()
	return hasPolicy
}

func isStandby(m placement.Member) bool { return m.Standby && !m.Voter }

// planRemoval returns the next step in the removal of the voter leaving. It asks the policy what it
// would do without that voter.
func (l *Leader) planRemoval(ctx context.Context, servers []raft.Server, leaving string) removalStep {
	policy, hasPolicy := l.config.Policy()
	voters := consensus.Voters(servers)
	lost, err := l.Unresponsive(ctx, voters, len(voters)) // none of the heartbeats of a whole timeout
	if err != nil || !hasPolicy || slices.Contains(lost, leaving) {
		return removalStep{}
	}
	members := l.placementMembers(leaving)
	for i, m := range members {
		members[i].Healthy = !slices.Contains(lost, m.Address)
	}
	if placement.Next(policy, members).Standby() == "" {
		return removalStep{}
	}
	successor, notReady := l.chooseSuccessor(ctx, policy, members)
	switch {
	case successor == "":
		return removalStep{notReady: notReady}
	case len(lost) > 0:
		reason := fmt.Sprintf("it is unreachable while %s leaves, and %s takes its place", leaving, successor)
		return removalStep{first: placement.Change{Kind: placement.Demote, Address: lost[0], By: successor, Reason: reason}}
	}
	return removalStep{first: placement.Change{Kind: placement.Promote, Address: successor, Reason: leaving + " leaves"}}
}

// errStandbyLeaves is the result of checkStandby for a standby that has asked to be removed.
var errStandbyLeaves = errors.New("the standby is leaving too")

// chooseSuccessor returns the policy's choice among the standbys that can vote now, or "". It checks
// all standbys at once, and returns as soon as the best remaining one has passed. notReady lists
// those that have failed the check, unless they are leaving. chooseSuccessor modifies members.
func (l *Leader) chooseSuccessor(ctx context.Context, policy placement.Policy, members []placement.Member) (successor string, notReady []string) {
	// The barrier is an entry that a standby must store. If nothing commits, only the removal can help.
	commitCtx, cancelCommit := sched.WithTimeout(ctx, l.config.RPCTimeout)
	defer cancelCommit()
	if l.Barrier(commitCtx) != nil {
		return "", nil
	}
	barrier := l.config.Raft.CommitIndex()
	var checks sync.WaitGroup
	defer checks.Wait()
	ctx, cancel := sched.WithTimeout(ctx, 2*l.config.ElectionTimeout) // at least eight round trips
	defer cancel()
	results := map[string]chan error{}
	for _, m := range members {
		if isStandby(m) {
			result := make(chan error, 1)
			results[m.Address] = result
			checks.Go(func() { result <- l.checkStandby(ctx, m.Address, barrier) })
		}
	}
	for {
		best := placement.Next(policy, members).Standby()
		if best == "" {
			return "", notReady
		}
		switch err := <-results[best]; {
		case err == nil:
			return best, nil
		case !errors.Is(err, errStandbyLeaves):
			notReady = append(notReady, best)
		}
		members[slices.IndexFunc(members, func(m placement.Member) bool { return m.Address == best })].Healthy = false
	}
}

// checkStandby returns nil if a standby is in sync, is not leaving, and has stored the log up to
// barrier. In an idle cluster, only that new entry reveals a hung disk.
func (l *Leader) checkStandby(ctx context.Context, address string, barrier uint64) error {
	if l.config.Raft.Transport.Unreachable(raft.ServerID(address)) { // do not wait for the timeout
		return errs.ErrUnreachable
	}
	switch h, err := l.Hello(ctx, address); {
	case err != nil:
		return err
	case h.Leaving:
		return errStandbyLeaves
	case h.Waiting: // a new process at this address, which is not admitted yet
		return errs.ErrNotMember
	}
	for match := &l.config.Raft.Transport.Match; ; {
		changed := match.Changed()
		term, err := l.Term()
		if err != nil {
			return err
		}
		if match.Index(raft.ServerID(address), term) >= barrier {
			return l.AwaitReplicated(ctx, address) // its admission too, see awaitCanVote
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// prepareStep returns the configuration change for first, or for the removal c if first is zero.
func (l *Leader) prepareStep(ctx context.Context, servers []raft.Server, c membership.Change, first placement.Change) (consensus.Change, error) {
	removal := consensus.Change{Kind: consensus.RemoveServer, Server: c.Address}
	switch s, member := consensus.Find(servers, c.Address); {
	case !member:
		return consensus.Change{}, nil
	case first.Kind == placement.Promote:
		return consensus.Change{Kind: consensus.AddVoter, Server: first.Address}, nil
	case first.Kind == placement.Demote:
		return consensus.Change{Kind: consensus.DemoteVoter, Server: first.Address}, l.recordStandby(ctx, first.Address)
	case c.Address == l.config.Address:
		return consensus.Change{}, errRemovesLeader
	case s.Suffrage == raft.Voter:
		return removal, l.checkQuorumWithout(ctx, servers, c)
	}
	return removal, nil
}

// warnOfLostVote warns if a voter has left without a successor, because standbys were not ready.
func (l *Leader) warnOfLostVote(left string, notReady []string) {
	if len(notReady) == 0 {
		return
	}
	const maxNamed = 3
	names := strings.Join(notReady[:min(len(notReady), maxNamed)], ", ")
	if len(notReady) > maxNamed {
		names += fmt.Sprintf(" and %d more", len(notReady)-maxNamed)
	}
	l.config.Warn(fmt.Errorf("the number of voters is now %d, and these standbys are slow or unreachable: %s; "+
		"stop no other voter until 'skiff placement plan' prints nothing", len(consensus.Voters(l.Servers())), names),
		"a voter has left without a successor", "member", left)
}

// checkQuorumWithout returns ErrQuorum unless a quorum of the voters other than c.Address is
// responsive. With c.Force, it only requires that another voter exists.
func (l *Leader) checkQuorumWithout(ctx context.Context, servers []raft.Server, c membership.Change) error {
	remaining := votersWithout(servers, c.Address)
	if len(remaining) == 0 {
		return fmt.Errorf("%w: %s is the only voter", errs.ErrQuorum, c.Address)
	}
	if c.Force {
		return nil
	}
	quorum := len(remaining)/2 + 1
	unresponsive, err := l.Unresponsive(ctx, remaining, quorum)
	if err == nil && votesMissing(len(remaining), len(remaining)-len(unresponsive)) > 0 {
		err = fmt.Errorf("%w: without %s there are %d voters, and too few of them are responsive", errs.ErrQuorum, c.Address, len(remaining))
	}
	return err
}
