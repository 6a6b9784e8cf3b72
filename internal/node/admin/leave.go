package admin

import (
	"cmp"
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
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/membership/placement"
)

// Under a placement policy, a live voter passes its vote to a standby before it is removed. The
// policy's controller would be too late: it acts only after the voters have been unchanged for 1.75
// times ReplaceAfter, and during a rollout they change more often. Two rules hold:
//   - No removal waits for a standby for more than a moment. If none is ready, the voter is removed
//     without a successor, or the removal is refused. A stopping voter then asks again, as long as
//     HasSuccessors is true.
//   - No standby is promoted while a voter is lost, because the quorum would then depend on the
//     standby. The lost voter is demoted first.
//
// A member is in sync if it stores a barrier, a recent log entry, in time. Heartbeats would not do:
// a member with a hung disk acknowledges them.

// maxSyncWait bounds each wait of a removal, whatever the timeouts are. A stopping node has about
// ten seconds to leave.
const maxSyncWait = 2 * time.Second

// A removal is one attempt to remove a member.
type removal struct {
	membership.Change
	requested uint64 // the end of the log when the attempt began
	// promoted lists the standbys that its steps have promoted. They get no second chance: a member that
	// is in time for every other barrier would be promoted and demoted forever. A voter that was only
	// demoted may return, because its successor can fail.
	promoted []string
}

// A removalStep is one configuration change of a removal.
type removalStep struct {
	first    placement.Change // must precede the removal; the zero value means the removal itself
	obstacle string           // why no standby takes the vote, although the policy wants one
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
	}

	// No other change comes between the steps, or another voter that leaves could use this one's
	// promotion. Each step decides anew, because a member may have failed meanwhile.
	var step removalStep
	r := removal{Change: c, requested: l.LastIndex()}
	syncTo := r.requested + 1
	next := func(servers []raft.Server) (_ consensus.Change, err error) {
		if step.first.Kind != placement.None {
			l.reportPlacement(step.first) // it is committed
		}
		if step.first.Kind == placement.Promote {
			r.promoted = append(r.promoted, step.first.Address)
			syncTo = l.config.Raft.CommitIndex() // the successor may have hung since its check
		}
		if step, err = l.planRemoval(ctx, servers, r); err != nil {
			return consensus.Change{}, err
		}
		return l.prepareStep(ctx, servers, c, step.first, syncTo)
	}

	// A voter can need minutes to catch up. Other changes go ahead meanwhile, such as its own removal.
	err := l.Reconfigure(ctx, c.Address, next)
	for try := 0; errors.Is(err, errNotInSync); try++ {
		_, _ = l.barrierIndex(ctx, r) // gives them an entry to store; it need not commit
		if stop := l.config.Pause(ctx, try, nil); stop != nil {
			return session.GaveUp(stop, err)
		}
		err = l.Reconfigure(ctx, c.Address, next)
	}

	// This follows a refused handover. It may wait for a voter that is down, so it blocks no change.
	if errors.Is(err, errs.ErrPeerRefused) {
		l.config.OnNoSuccessor(ctx)
	}
	if err != nil {
		return err
	}

	l.warnOfLostVote(c.Address, step.obstacle)
	l.NotifyRemoved(c.Address)
	return nil
}

// mayPassVote reports whether the removal c may be preceded by the promotion of a standby, if there
// is a policy.
func (l *Leader) mayPassVote(servers []raft.Server, c membership.Change) bool {
	s, member := consensus.Find(servers, c.Address)
	return member && s.Suffrage == raft.Voter && !c.Force &&
		slices.ContainsFunc(l.placementMembers(c.Address), isStandby) && !l.isDown(c.Address)
}

func isStandby(m placement.Member) bool { return m.Standby && !m.Voter }

// planRemoval returns the next step of r. It asks the policy what it would do without the leaving
// member. It fails during a leadership transfer, if ctx is done, or if a stopping voter must ask again.
func (l *Leader) planRemoval(ctx context.Context, servers []raft.Server, r removal) (removalStep, error) {
	if ctx.Err() != nil { // all members would seem slow
		return removalStep{}, errs.ContextError(ctx)
	}
	if !l.mayPassVote(servers, r.Change) {
		return removalStep{}, nil
	}

	policy, hasPolicy := l.config.Policy()
	if !hasPolicy {
		return removalStep{}, nil
	}

	leaving := r.Address
	members := l.placementMembers(leaving)
	giveUp := func(obstacle string) removalStep {
		if placement.Next(policy, members).Standby() == "" {
			return removalStep{}
		}
		return removalStep{obstacle: obstacle}
	}

	index, err := l.barrierIndex(ctx, r)
	switch {
	case errors.Is(err, consensus.ErrTransferring):
		return removalStep{}, err
	case err != nil: // if nothing commits, only the removal can help
		return giveUp("commits are slow"), nil
	}

	inTime, cancel := l.withSyncTimeout(ctx)
	defer cancel()
	b := barrier{index: index, overdue: inTime.Done()}

	lost := l.lostVoters(ctx, servers, b)
	if slices.Contains(lost, leaving) {
		return giveUp("the voter was slow or unreachable"), nil
	}

	for i, m := range members {
		members[i].Healthy = !slices.Contains(lost, m.Address)
	}
	if placement.Next(policy, members).Standby() == "" {
		return removalStep{}, nil
	}

	successor, notReady := l.chooseSuccessor(ctx, policy, members, r, b)
	remaining := len(votersWithout(servers, leaving))
	needsStandby := len(lost) > 0 && votesMissing(remaining, remaining-len(lost)) > 0
	switch {
	case successor == "" && needsStandby && len(notReady) > 0 && !r.AwaitSync && leaving != l.config.Address:
		// A hung voter would pass checkQuorumWithout, and the standby may be ready in a moment.
		return removalStep{}, fmt.Errorf("%w: without %s too few voters are in sync, and %s",
			errs.ErrQuorum, leaving, describeNotReady(notReady))
	case successor == "":
		return removalStep{obstacle: describeNotReady(notReady)}, nil
	case len(lost) > 0:
		reason := fmt.Sprintf("it is slow or unreachable while %s leaves, and %s takes its place", leaving, successor)
		return removalStep{first: placement.Change{
			Kind:    placement.Demote,
			Address: lost[0],
			By:      successor,
			Reason:  reason,
		}}, nil
	}
	return removalStep{first: placement.Change{
		Kind:    placement.Promote,
		Address: successor,
		Reason:  leaving + " leaves",
	}}, nil
}

// A barrier is the log entry that a member must store in time to be in sync.
type barrier struct {
	index uint64
	// overdue is the same for all members. A standby that got more time than the voter it replaces
	// could be just as slow.
	overdue <-chan struct{}
}

// barrierIndex returns the index of the barrier for a step of r. Any entry after r.requested will do,
// so barrierIndex appends one only if none is committed: each commit uses up a stopping voter's time.
func (l *Leader) barrierIndex(ctx context.Context, r removal) (uint64, error) {
	if l.config.Raft.CommitIndex() <= r.requested {
		ctx, cancel := sched.WithTimeout(ctx, min(l.config.RPCTimeout, maxSyncWait))
		defer cancel()
		if err := l.Barrier(ctx); err != nil {
			return 0, err
		}
	}

	index := l.config.Raft.CommitIndex()
	return min(index, cmp.Or(r.RefusedAt, index)), nil
}

// isDown reports whether a member has been unreachable for a whole heartbeat timeout.
func (l *Leader) isDown(address string) bool {
	transport := l.config.Raft.Transport
	return transport.Unreachable(raft.ServerID(address)) &&
		transport.Acks.Contacts()[address] > sched.Extend(l.config.HeartbeatTimeout)
}

// withSyncTimeout limits the wait for members to store a barrier. That takes a few round trips, and
// an election timeout is at least four.
func (l *Leader) withSyncTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return sched.WithTimeout(ctx, min(2*l.config.ElectionTimeout, maxSyncWait))
}

// lostVoters returns the voters that do not store the log up to b in time.
func (l *Leader) lostVoters(ctx context.Context, servers []raft.Server, b barrier) (lost []string) {
	for _, s := range consensus.Voters(servers) {
		address := string(s.ID)
		if address != l.config.Address && (l.isDown(address) || l.awaitStored(ctx, address, b) != nil) {
			lost = append(lost, address)
		}
	}
	return lost
}

// awaitStored returns nil once a member has stored the log up to b. If it has already, b may be
// overdue.
func (l *Leader) awaitStored(ctx context.Context, address string, b barrier) error {
	for match := &l.config.Raft.Transport.Match; ; {
		changed := match.Changed()
		term, err := l.Term()
		if err != nil || match.Index(raft.ServerID(address), term) >= b.index {
			return err
		}
		select {
		case <-changed:
		case <-b.overdue:
			return context.DeadlineExceeded
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// errIneligible is the result of checkStandby for a standby that has asked to be removed, or that
// has no disk although the leaving voter has one. Neither is worth a warning.
var errIneligible = errors.New("the standby must not take this vote")

// isIneligible reports whether errIneligible applies to the standby that has sent h.
func isIneligible(h membership.Hello, needsDisk func() bool) bool {
	return h.Leaving || h.InMemory && needsDisk() // a restart must not move the votes off the disks
}

// chooseSuccessor returns the policy's choice among the standbys that can vote now, or "". It checks
// all standbys at once, and returns as soon as the best remaining one has passed. notReady lists
// those that have failed the check, unless they are ineligible. chooseSuccessor modifies members.
func (l *Leader) chooseSuccessor(
	ctx context.Context, policy placement.Policy, members []placement.Member, r removal, b barrier,
) (successor string, notReady []string) {
	var checks sync.WaitGroup
	defer checks.Wait()
	ctx, cancel := l.withSyncTimeout(ctx)
	defer cancel()

	onDisk, answered := false, make(chan struct{})
	checks.Go(func() { onDisk = l.isVoteOnDisk(ctx, r.Address); close(answered) })
	needsDisk := func() bool { <-answered; return onDisk }

	results := map[string]chan error{}
	for _, m := range members {
		result := make(chan error, 1)
		results[m.Address] = result
		switch {
		case slices.Contains(r.promoted, m.Address):
			result <- context.DeadlineExceeded // it has missed an earlier barrier
		case isStandby(m):
			checks.Go(func() { result <- l.checkStandby(ctx, m.Address, b, needsDisk) })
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

// isVoteOnDisk reports whether both this leader and a voter are known to have a data directory.
// Under an in-memory leader, the cluster depends on such members anyway.
func (l *Leader) isVoteOnDisk(ctx context.Context, voter string) bool {
	if l.config.InMemory || voter == l.config.Address {
		return !l.config.InMemory
	}
	h, err := l.Hello(ctx, voter)
	return err == nil && h.OnDisk
}

// checkStandby returns nil if a standby is eligible, and has stored and applied the log up to b.
func (l *Leader) checkStandby(ctx context.Context, address string, b barrier, needsDisk func() bool) error {
	if l.config.Raft.Transport.Unreachable(raft.ServerID(address)) { // do not wait for the timeout
		return errs.ErrUnreachable
	}

	switch h, err := l.Hello(ctx, address); {
	case err != nil:
		return err
	case isIneligible(h, needsDisk):
		return errIneligible
	case h.Waiting: // a new process at this address, which is not admitted yet
		return errs.ErrNotMember
	}

	if err := l.awaitStored(ctx, address, b); err != nil {
		return err
	}

	applied := min(b.index, l.config.State.Applied()) // the state machine does not see raft's barriers
	admitted, _ := l.config.State.Admitted(address)   // it cannot vote without that, see awaitCanVote
	return l.config.Replica.WaitAppliedAt(ctx, address, max(applied, admitted.Index))
}

// prepareStep returns the configuration change for first, or for the removal c if first is zero.
// syncTo is for checkSyncWithout.
func (l *Leader) prepareStep(
	ctx context.Context, servers []raft.Server, c membership.Change, first placement.Change, syncTo uint64,
) (consensus.Change, error) {
	remove := consensus.Change{Kind: consensus.RemoveServer, Server: c.Address}
	switch s, member := consensus.Find(servers, c.Address); {
	case !member:
		return consensus.Change{}, nil
	case first.Kind == placement.Promote:
		return consensus.Change{Kind: consensus.AddVoter, Server: first.Address, More: true}, nil
	case first.Kind == placement.Demote:
		demotion := consensus.Change{Kind: consensus.DemoteVoter, Server: first.Address, More: true}
		return demotion, l.recordStandby(ctx, first.Address)
	case c.Address == l.config.Address:
		// The handover takes its turn like a change. Otherwise it would abort another voter's step.
		return consensus.Change{}, l.handOver(ctx)
	case s.Suffrage == raft.Voter:
		if err := l.checkQuorumWithout(ctx, servers, c); err != nil {
			return consensus.Change{}, err
		}
		return remove, l.checkSyncWithout(servers, c, syncTo)
	}
	return remove, nil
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

// warnOfLostVote warns if an obstacle has kept a voter from passing its vote on.
func (l *Leader) warnOfLostVote(left, obstacle string) {
	if obstacle == "" {
		return
	}
	l.config.Warn(fmt.Errorf("the number of voters is now %d, because %s; stop no other voter until 'skiff placement plan' prints nothing",
		len(consensus.Voters(l.Servers())), obstacle), "a voter has left without a successor", "member", left)
}

// awaitQuorumStored returns nil once a quorum of voters has stored all that is committed now.
func (l *Leader) awaitQuorumStored(ctx context.Context, voters []raft.Server) error {
	index := l.config.Raft.CommitIndex()
	for match := &l.config.Raft.Transport.Match; ; {
		changed := match.Changed()
		term, err := l.Term()
		stored := slices.DeleteFunc(slices.Clone(voters), func(s raft.Server) bool {
			return string(s.ID) != l.config.Address && match.Index(s.ID, term) < index
		})
		if err != nil || votesMissing(len(voters), len(stored)) == 0 {
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return errs.ContextError(ctx)
		}
	}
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
	if err == nil && len(remaining)-len(unresponsive) < quorum {
		err = fmt.Errorf("%w: without %s there are %d voters, and too few of them are responsive; down or stalled: %s",
			errs.ErrQuorum, c.Address, len(remaining), strings.Join(unresponsive, ", "))
	}

	// A successor that was chosen by an old barrier may have hung since. As long as c.Address has its
	// vote, a restart restores the quorum. After the removal, only that successor could.
	if err == nil && c.RefusedAt != 0 {
		return l.awaitQuorumStored(ctx, remaining)
	}
	return err
}

var errNotInSync = errors.New("the member stays a voter, because too few of the others are in sync")

// checkSyncWithout returns errNotInSync if c.AwaitSync is set, until a quorum of the other voters has
// stored the log up to index. The removal takes effect when it is appended, so all writes would wait
// for those voters, and no change could undo it. The entry must be newer than the request: only that
// reveals a hung disk in an idle cluster.
func (l *Leader) checkSyncWithout(servers []raft.Server, c membership.Change, index uint64) error {
	remaining := votersWithout(servers, c.Address)
	if c.AwaitSync && !c.Force && l.CountStored(remaining, index) <= len(remaining)/2 {
		return errNotInSync
	}
	return nil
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

	missing := len(votersWithout(l.Servers(), l.config.Address))/2 + 1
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
	needsDisk := func() bool { return !l.config.InMemory }
	return err == nil && (m.Voter || !isIneligible(h, needsDisk))
}
