package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/membership/placement"
)

// Under a placement policy, a live voter passes its vote to a standby before it is removed. The
// policy's controller would be too late: it acts only after the voters have been unchanged for 1.75
// times ReplaceAfter, and during a rollout they change more often.
//   - No step waits for a standby for more than a moment. If none is ready, the voter is removed
//     without a successor, provided that the remaining voters have a quorum (see quorum.go).
//   - A lost voter is demoted before a standby is promoted, or the quorum would depend on the
//     standby. The promotion follows directly.
//   - A stopping voter that runs out of time must be no worse than its crash. Between the demotion
//     and the promotion it would be: of two voters, one would be gone. So with less than
//     minTimeToDemote left, the lost voter keeps its vote, and the standby is only added.

// minTimeToDemote is the time that a stopping voter must have left for a demotion. The quorum needs
// that voter for a round of heartbeats and two commits, before the promotion can be appended.
const minTimeToDemote = 2 * time.Second

// planStep returns the next step of r. It asks the policy what it would do without the leaving
// member. It fails during a leadership transfer, and if ctx is done.
func (l *Leader) planStep(ctx context.Context, servers []raft.Server, r *removal) (removalStep, error) {
	if !l.mayPassVote(servers, r.Change) {
		return removalStep{noStandby: true}, nil
	}
	policy, hasPolicy := l.config.Policy()
	if !hasPolicy {
		return removalStep{noStandby: true}, nil
	}

	var step removalStep
	switch err := l.awaitCommit(ctx, r.since); {
	case errors.Is(err, consensus.ErrTransferring):
		return removalStep{}, err
	case err != nil: // if the leaving voter is the cause, only its removal can help
		step = withoutSuccessor(policy, l.placementMembers(r.Address), "commits are slow")
	default:
		step = l.planSuccession(ctx, policy, servers, r)
	}

	if ctx.Err() != nil { // all members have seemed slow
		return removalStep{}, errs.ContextError(ctx)
	}
	return step, nil
}

// mayPassVote reports whether the removal c may be preceded by the promotion of a standby, if there
// is a policy.
func (l *Leader) mayPassVote(servers []raft.Server, c membership.Change) bool {
	s, member := consensus.Find(servers, c.Address)
	return member && s.Suffrage == raft.Voter && !c.Force &&
		slices.ContainsFunc(l.placementMembers(c.Address), isStandby) && !l.isDown(c.Address)
}

func isStandby(m placement.Member) bool { return m.Standby && !m.Voter }

// awaitCommit waits briefly until an entry is committed, which may be the next one. It appends a
// barrier only if it must, because each commit uses up a stopping voter's time.
func (l *Leader) awaitCommit(ctx context.Context, index uint64) error {
	if l.config.Raft.CommitIndex() >= index {
		return nil
	}

	ctx, cancel := sched.WithTimeout(ctx, min(l.config.RPCTimeout, maxSyncWait))
	defer cancel()
	return l.Barrier(ctx)
}

// withoutSuccessor returns the removal itself. It names the obstacle if the policy wants a successor.
func withoutSuccessor(policy placement.Policy, members []placement.Member, obstacle string) removalStep {
	if placement.Next(policy, members).Standby() == "" {
		return removalStep{}
	}
	return removalStep{obstacle: obstacle}
}

// barrierIndex returns the committed entry that a member must store in time, to count as in sync for
// the next step of r.
//
// That is the latest one, because a standby that lags would slow down all further steps. But a voter
// that was refused has no other way to leave, so it accepts a lagging successor.
func (l *Leader) barrierIndex(r *removal) uint64 {
	if r.Stop == membership.StopAfterRefusal {
		return r.since
	}
	return l.config.Raft.CommitIndex()
}

// planSuccession returns the next step of r, once r.since is committed.
func (l *Leader) planSuccession(
	ctx context.Context, policy placement.Policy, servers []raft.Server, r *removal,
) removalStep {
	inTime, cancel := l.withSyncTimeout(ctx)
	defer cancel()
	b := barrier{index: l.barrierIndex(r), overdue: inTime.Done()}

	members := l.placementMembers(r.Address)
	lost := l.lostVoters(ctx, servers, b)
	if slices.Contains(lost, r.Address) {
		return withoutSuccessor(policy, members, "the voter was slow or unreachable")
	}

	for i, m := range members {
		members[i].Healthy = !slices.Contains(lost, m.Address)
	}
	if placement.Next(policy, members).Standby() == "" {
		return removalStep{}
	}

	switch successor, notReady := l.chooseSuccessor(ctx, policy, members, r, b); {
	case successor == "":
		return removalStep{obstacle: describeNotReady(notReady), noStandby: len(notReady) == 0}
	case len(lost) > 0 && !r.stopsWithin(minTimeToDemote):
		return removalStep{first: placement.Change{
			Kind:    placement.Demote,
			Address: lost[0],
			By:      successor,
			Reason:  fmt.Sprintf("it is slow or unreachable while %s leaves, and %s takes its place", r.Address, successor),
		}}
	default:
		return r.promotionOf(successor)
	}
}

// promotionOf returns the step that gives a standby the vote of the leaving voter.
func (r *removal) promotionOf(standby string) removalStep {
	return removalStep{first: placement.Change{
		Kind:    placement.Promote,
		Address: standby,
		Reason:  r.Address + " leaves",
	}}
}

// isDown reports whether a member has been unreachable for a whole heartbeat timeout.
func (l *Leader) isDown(address string) bool {
	transport := l.config.Raft.Transport
	return transport.Unreachable(raft.ServerID(address)) &&
		transport.Acks.Contacts()[address] > sched.Extend(l.config.HeartbeatTimeout)
}

// lostVoters returns the voters that do not store the log up to b in time.
func (l *Leader) lostVoters(ctx context.Context, servers []raft.Server, b barrier) (lost []string) {
	for _, s := range consensus.Voters(servers) {
		address := string(s.ID)
		if address != l.config.Address && (l.isDown(address) || !l.awaitStored(ctx, b, 1, address)) {
			lost = append(lost, address)
		}
	}
	return lost
}

// errIneligible is the result of checkStandby for a standby that has asked to be removed, or that
// has no disk although a voter has one. Neither is worth a warning.
var errIneligible = errors.New("the standby must not take this vote")

// isIneligible reports whether errIneligible applies to the standby that has sent h.
func (l *Leader) isIneligible(h membership.Hello) bool {
	return h.Leaving || h.InMemory && l.voterHasDisk()
}

// chooseSuccessor returns the policy's choice among the standbys that can vote now, or "". It checks
// all standbys at once, and returns as soon as the best remaining one has passed. notReady lists
// those that have failed the check, unless they are ineligible. chooseSuccessor modifies members.
func (l *Leader) chooseSuccessor(
	ctx context.Context, policy placement.Policy, members []placement.Member, r *removal, b barrier,
) (successor string, notReady []string) {
	var checks sync.WaitGroup
	defer checks.Wait()
	ctx, cancel := l.withSyncTimeout(ctx)
	defer cancel()

	// A lost voter may have used up the time for b. A stopping voter gives the standbys no more: it has
	// no time to replace a slow voter by a standby that is just as slow, and it can ask again.
	if r.Stop == membership.NotStopping {
		b.overdue = ctx.Done()
	}

	results := map[string]chan error{}
	for _, m := range members {
		result := make(chan error, 1)
		results[m.Address] = result
		switch {
		case slices.Contains(r.promoted, m.Address):
			result <- context.DeadlineExceeded // it has missed an earlier barrier
		case isStandby(m):
			checks.Go(func() { result <- l.checkStandby(ctx, m.Address, b) })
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
		case !errors.Is(err, errIneligible):
			notReady = append(notReady, best)
		}

		members[slices.IndexFunc(members, func(m placement.Member) bool { return m.Address == best })].Healthy = false
	}
}

// checkStandby returns nil if a standby is eligible, and has stored and applied the log up to b.
func (l *Leader) checkStandby(ctx context.Context, address string, b barrier) error {
	if l.config.Raft.Transport.Unreachable(raft.ServerID(address)) { // do not wait for the timeout
		return errs.ErrUnreachable
	}

	switch h, err := l.Hello(ctx, address); {
	case err != nil:
		return err
	case l.isIneligible(h):
		return errIneligible
	case h.Waiting: // a new process at this address, which is not admitted yet
		return errs.ErrNotMember
	}

	if !l.awaitStored(ctx, b, 1, address) {
		return context.DeadlineExceeded
	}

	applied := min(b.index, l.config.State.Applied()) // the state machine does not see raft's barriers
	admitted, _ := l.config.State.Admitted(address)   // it cannot vote without that, see awaitCanVote
	return l.config.Replica.WaitAppliedAt(ctx, address, max(applied, admitted.Index))
}

// describeNotReady names the first few standbys that have failed the check. It returns "" for none.
func describeNotReady(standbys []string) string {
	if len(standbys) == 0 {
		return ""
	}

	const maxNamed = 3
	names := strings.Join(standbys[:min(len(standbys), maxNamed)], ", ")
	if len(standbys) > maxNamed {
		names += fmt.Sprintf(" and %d more", len(standbys)-maxNamed)
	}
	return "these standbys are slow or unreachable: " + names
}

// HasSuccessors reports whether the other members could form a quorum without this voter, given
// time. It counts the voters and the eligible standbys that are reachable, even if they lag. It works
// on any node.
func (l *Leader) HasSuccessors(ctx context.Context) bool {
	var checks sync.WaitGroup
	defer checks.Wait()
	ctx, cancel := l.withSyncTimeout(ctx)
	defer cancel()

	_, hasPolicy := l.config.Policy()
	members := l.placementMembers(l.config.Address)
	results, pending := make(chan bool, len(members)), 0
	for _, m := range members {
		if m.Voter || m.Standby && hasPolicy {
			pending++
			checks.Go(func() { results <- l.couldVote(ctx, m) })
		}
	}

	missing := quorumOf(votersWithout(l.Servers(), l.config.Address))
	for ; missing > 0 && missing <= pending; pending-- {
		if <-results {
			missing--
		}
	}
	return missing == 0
}

// couldVote reports whether a member is reachable, and has a vote or may take this node's. Failed
// heartbeats do not tell: a member with a stalled disk answers none until it has stored a new term.
func (l *Leader) couldVote(ctx context.Context, m placement.Member) bool {
	h, err := l.Hello(ctx, m.Address)
	return err == nil && (m.Voter || !l.isIneligible(h))
}
