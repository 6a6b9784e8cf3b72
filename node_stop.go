package skiff

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/node/lifecycle"
	"github.com/skiffdb/skiff/internal/node/testhook"
)

// Stop shuts the node down gracefully. As long as ctx allows, a leader transfers its leadership,
// the state is synced to speed up the next start, and in-flight operations can finish. If ctx is
// already done, Stop skips these steps. Afterwards the node's handles return [ErrNotRunning].
// Unlike after [Node.Leave], the node stays a member, and a new Node can be started with its data
// directory. Stop may be called more than once; each call returns when the node has stopped.
//
// Before those steps, Stop lets clients ([Dial]) finish their iterators, snapshots and transactions,
// until each is three seconds old. Clients open new ones at other nodes meanwhile, if they can. Stop
// waits at most three seconds for that: less if ctx has under eight seconds left, and not at all
// under four. So limit Stop with a deadline, and not with a timer that cancels ctx.
//
// With [Options.LeaveOnStop], the node then leaves the cluster. If ctx is already done, it tries
// for three seconds, unless some members are not upgraded yet. A voter that cannot leave stops too,
// and Stop returns [ErrStillVoter]. That does not apply to the last voter, or to a failed node.
//
// If a disk or the [Transport] hangs, Stop returns [ErrStopping] once ctx is done and at least five
// seconds have passed. The error names the hung component. The shutdown continues in the
// background, and the data directory stays locked until it completes. Call Stop again to wait for
// that. It is also safe to exit the process.
func (n *Node) Stop(ctx context.Context) error {
	minDeadline := time.Now().Add(minStopWait)
	mode := n.leaveModeFor(ctx)
	if mode == leaveLate {
		minDeadline = minDeadline.Add(lateLeaveTimeout)
	}

	switch n.life.BeginStop() { // returns the phase before the call
	case lifecycle.Created: // never started, so there is nothing to close
		n.life.End(ErrNotRunning)
		n.events.close(n.stamp(Stopped{}))
		n.life.Close(nil)
	case lifecycle.Starting:
		return n.wrap("stop", nil, errors.New("Start has not returned; cancel its context"))
	case lifecycle.Running:
		go n.stop(ctx, mode)
	}

	result, closed := n.life.AwaitClose(ctx, minDeadline)
	if !closed {
		return n.wrap("stop", ErrStopping, fmt.Errorf("waiting for %s", n.life.Closing()))
	}
	return result
}

// minStopWait is the minimum time that Stop waits for all components to close, even if its context
// is done.
const minStopWait = 5 * time.Second

// A leaveMode says whether Stop leaves the cluster, and how much time it has for that.
type leaveMode int

const (
	stayMember  leaveMode = iota
	leaveInTime           // within the context of Stop
	leaveLate             // within lateLeaveTimeout, because that context is already done
)

// lateLeaveTimeout is the time to leave if the context of Stop is already done, as after a signal.
// It is enough for a healthy cluster, and short beside the 10 s after which Docker kills a process.
const lateLeaveTimeout = 3 * time.Second

func (n *Node) leaveModeFor(ctx context.Context) leaveMode {
	switch {
	case !n.options.LeaveOnStop, errors.Is(context.Cause(ctx), testhook.ErrCrash):
		return stayMember
	case ctx.Err() != nil:
		return leaveLate
	}
	return leaveInTime
}

// stop performs the shutdown for Stop. It returns only when everything is closed, regardless of
// ctx.
func (n *Node) stop(ctx context.Context, mode leaveMode) {
	n.diskSpace.stopTrimming()

	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		// reserves a quarter of the time for close
		ctx, cancel = context.WithDeadline(ctx, deadline.Add(-time.Until(deadline)/4))
		defer cancel()
	}

	stillVoter := n.prepareToStop(ctx, mode)
	n.life.Change(lifecycle.HandingOver, lifecycle.Stopping)
	n.life.Drain(ctx, n.options.RPCTimeout) // lets operations in flight finish

	err := n.wrapIfError(ctx, "stop", n.close())
	n.logger.Info("stopped")
	n.logHandler.Flush(time.Second)

	// Callers ignore ErrStillVoter, so it must not hide another error. It is also in a Warning.
	n.life.Close(cmp.Or(err, stillVoter))
}

// prepareToStop performs the shutdown steps that need a running node: leaving the cluster, or else
// transferring leadership, saving membership progress and taking a snapshot. It returns
// ErrStillVoter or nil.
func (n *Node) prepareToStop(ctx context.Context, mode leaveMode) (stillVoter error) {
	ctx, done, err := n.life.Enter(ctx)
	if err != nil {
		return nil //nolint:nilerr // the node has already failed, which Err reports
	}
	defer done()

	// This comes first, because a node that has left serves nothing.
	n.drainClientViews(ctx)
	if mode != stayMember && n.member.Admitted() {
		err := n.leaveOnStop(ctx, mode)
		if err == nil {
			return nil
		}
		stillVoter = n.reportFailedLeave(err)
	}

	n.warnOfDeadVote()
	n.admin.TransferIfLeader(ctx)
	n.saveMembershipState(ctx)
	n.snapshotBeforeStop(ctx)
	return stillVoter
}

// viewGrace is the age up to which a client's view delays Stop. An older view is probably a long
// export or a leak, which would not finish in time anyway.
const viewGrace = 3 * time.Second

// handoverReserve is the time that views leave to the later steps of Stop, which protect the quorum.
// A leader needs about ten round trips to leave.
const handoverReserve = 3 * time.Second

// drainClientViews sends new views to other nodes, and waits for the recent ones.
func (n *Node) drainClientViews(ctx context.Context) {
	n.clients.RedirectViews()

	limit := viewGrace
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)-handoverReserve)
	}
	ctx, cancel := context.WithTimeout(ctx, limit) // no grace: the wait is optional
	defer cancel()
	for ctx.Err() == nil && n.database.ClientViews.HasYoungerThan(viewGrace) {
		syncutil.Sleep(ctx, 10*time.Millisecond)
	}
}

// saveMembershipState stores what the next start needs: the other members' log positions, to detect
// a rollback of their data, and the time of the directory's last use. Both writes emit a Warning if
// they fail. They run on another goroutine, so that a hung disk cannot block beyond ctx.
func (n *Node) saveMembershipState(ctx context.Context) {
	if ctx.Err() != nil {
		return
	}

	saved := make(chan struct{})
	n.life.Tasks.Go(func() {
		defer close(saved)
		n.member.RollbackDetector.SaveProgress()
		n.member.Bootstrapper.RecordUse()
	})
	select {
	case <-saved:
	case <-ctx.Done():
	}
}

// minLeaveTimeout keeps a short RequestTimeout, which is chosen for reads and writes, from costing the
// quorum. A shorter deadline of Stop still applies.
const minLeaveTimeout = 15 * time.Second

// leaveOnStop removes the node from the cluster. It returns nil if the removal was committed.
func (n *Node) leaveOnStop(ctx context.Context, mode leaveMode) error {
	if n.damage.emittedRepairable.Load() { // the node is probably restarting for a repair
		return errors.New("only a member can repair its state")
	}

	timeout := max(n.options.RequestTimeout, minLeaveTimeout)
	if mode == leaveLate {
		var release context.CancelFunc
		ctx, release = n.life.UntilStopped(context.WithoutCancel(ctx))
		defer release()
		timeout = lateLeaveTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout) // no grace: the supervisor gives none
	defer cancel()

	return n.member.LeaveOnStop(ctx, n.requestOwnRemoval, ErrQuorum) // ErrQuorum means that the removal was refused
}

// reportFailedLeave warns that the node stops as a member. It returns ErrStillVoter if the node has
// a vote, unless it is the last voter, which can never leave.
func (n *Node) reportFailedLeave(cause error) (stillVoter error) {
	const message = "stopping without leaving the cluster"

	switch voters := consensus.Addresses(consensus.Voters(n.servers())); {
	case !slices.Contains(voters, n.address):
		n.warn(cause, message)
	case len(voters) > 1:
		n.warn(fmt.Errorf("%w: %w", ErrStillVoter, cause), message)
		return n.wrap("stop", ErrStillVoter, cause)
	case n.options.InMemory:
		n.warn(fmt.Errorf("%w; this is the last voter, and it has no directory, so the cluster cannot restart: "+
			"stop all other nodes, and bootstrap a new cluster", cause), message)
	default:
		n.warn(fmt.Errorf("%w; this is the last voter, so the cluster can restart only from %s: keep that directory",
			cause, n.options.Dir), message)
	}
	return nil
}

// requestOwnRemoval asks the leader to remove this node. ctx must have a deadline.
//
// ErrQuorum means that the cluster would stop with this voter. The leader refuses after a moment,
// although a standby may only be slow, or a distant voter not yet connected. So this node asks again
// while it has time, unless no member could change the answer.
func (n *Node) requestOwnRemoval(ctx context.Context) error {
	leave := membership.Change{Op: membership.OpLeave, Address: n.address, Stop: membership.StopFirstRequest}
	deadline, _ := ctx.Deadline()

	var refusal error
	for try := 0; ; try++ {
		began := time.Now()
		err := n.changeMembership(ctx, "leave", leave)
		took := time.Since(began)
		if err != nil && ctx.Err() != nil && n.raft.IsLeader() {
			return cmp.Or(refusal, err) // a leader does not remove itself, so the refusal still holds
		}
		if !errors.Is(err, ErrQuorum) {
			return err
		}

		refusal = err
		leave.Stop = membership.StopAfterRefusal
		if !n.admin.HasSuccessors(ctx) || n.options.ownRetries().Pause(ctx, try, nil) != nil {
			return refusal
		}
		if !n.raft.IsLeader() && time.Until(deadline) < took {
			return refusal // a retry that timed out would turn it into an unknown outcome
		}
	}
}

// endWeakeningToLeave ends the weakening of one voter, if only weakenings keep this leader from
// leaving on Stop. The voters would campaign after the stop anyway, but this node would keep its
// vote. A damaged voter stays weakened, because this node may have the last intact copy.
func (n *Node) endWeakeningToLeave(ctx context.Context) {
	if !n.member.LeavesOnStop() {
		return
	}

	voters := slices.DeleteFunc(n.memberList(), func(m Member) bool { return !m.Voter || m.Address == n.address })
	reachable := slices.DeleteFunc(n.askMembers(ctx, voters), func(a statusAnswer) bool { return a.status == nil })
	mayLead := func(a statusAnswer) bool { return a.status.Stats.State != StateWeakened }
	intact := slices.IndexFunc(reachable, func(a statusAnswer) bool { return a.status.Stats.Damage == "" })
	hasQuorum := len(reachable) > len(voters)/2 // otherwise the successor would refuse the removal
	if intact < 0 || !hasQuorum || slices.ContainsFunc(reachable, mayLead) {
		return
	}

	successor := reachable[intact].member.Address
	cancelWeakening := membership.Change{Op: membership.OpWeaken, Address: successor, For: 0}
	err := n.sendWeaken(ctx, successor, cancelWeakening.WithCall())
	n.logger.Info("ending the weakening of a voter, so that it can take over", "voter", successor, "err", err)
}

// warnOfDeadVote warns if this node takes a vote with it that LeaveOnStop would have passed to a
// standby. A voter with a directory is expected to return.
func (n *Node) warnOfDeadVote() {
	if !n.options.InMemory || n.options.LeaveOnStop {
		return
	}

	servers := n.servers()
	self, member := consensus.Find(servers, n.address)
	hasStandby := slices.ContainsFunc(servers, func(s raft.Server) bool {
		return s.Suffrage != raft.Voter && n.fsm.Location(string(s.ID)).Standby
	})
	if member && self.Suffrage == raft.Voter && hasStandby && n.policyForStats() != nil {
		n.warn(errors.New("if another voter stops before the placement policy has replaced this one, the cluster may be lost; "+
			"set LeaveOnStop (--leave-on-stop)"), "an in-memory voter stops without passing its vote to a standby")
	}
}

// snapshotBeforeStop takes a snapshot, so that the next start does not have to replay the log.
func (n *Node) snapshotBeforeStop(ctx context.Context) {
	if ctx.Err() != nil || n.options.InMemory {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, n.options.RPCTimeout) // no grace: the snapshot is optional
	defer cancel()
	if err := n.raft.Snapshot(ctx); err != nil {
		n.logger.Debug("no snapshot taken", "err", err)
	}
}

// close closes the components that were started, each before its dependencies.
func (n *Node) close() error {
	n.life.End(ErrNotRunning)
	n.failureWatcher.Wait()

	// If the shutdown takes longer than HeartbeatTimeout, interrupt Raft's connections, which makes a
	// leader step down. That fails proposals which its followers would acknowledge late, or never.
	defer time.AfterFunc(n.options.HeartbeatTimeout, n.raft.Transport.Interrupt).Stop()
	n.quiesce()

	var errs []error
	for _, part := range []struct {
		name   string // appears in the error of Stop if this step hangs
		exists bool
		close  func() error
	}{
		{name: "raft, and the disk under its log", exists: true, close: n.raft.Shutdown},
		{name: "connections of raft", exists: true, close: n.raft.Transport.Close},
		{
			name:   "connections",
			exists: n.network != nil,
			close:  func() error { defer n.peers.Close(); return n.network.Close() },
		},
		{
			name:   "a snapshot transfer",
			exists: n.snapshots != nil,
			close:  func() error { return n.snapshots.transfers.Close() },
		},
		{name: "the state's disk", exists: n.fsm != nil, close: func() error { return n.fsm.Store().Close() }},
		{
			name:   "the record of damage",
			exists: n.damage.current.Load() != nil,
			close:  func() error { n.damage.persist(); return nil },
		},
		{name: "the disk reserve", exists: n.diskSpace != nil, close: func() error { return n.diskSpace.close() }},
		{name: "the log's disk", exists: n.log != nil, close: func() error { return n.log.Close() }},
		{name: "the data directory", exists: n.volume != nil, close: func() error { return n.volume.Close() }},
	} {
		if part.exists {
			n.life.SetClosing(part.name)
			errs = append(errs, part.close())
		}
	}

	if n.options.Network != nil {
		n.options.Network.unregister(n)
	}
	n.events.close(n.stamp(Stopped{}))
	return errors.Join(errs...)
}

// quiesce waits until all callers of raft have returned. The node's context must already be
// canceled.
func (n *Node) quiesce() {
	n.life.AwaitOperations()
	if n.replica != nil {
		n.replica.Close(ErrNotRunning)
	}
	n.life.Tasks.Wait()
}

// reportFailure emits the events of a failure, an error for which the node stops itself.
func (n *Node) reportFailure(err error) {
	if !errors.Is(err, ErrNodeRemoved) { // reported by the Removed event
		n.emit(Warning{Err: classifyFailure(err)}) // must precede StateChanged
	}
	n.reporter.stateChanged()
}

// classifyFailure wraps a failure in ErrFailed, unless the node was removed or replaced.
func classifyFailure(failure error) error {
	if errors.Is(failure, ErrNodeRemoved) || errors.Is(failure, ErrNodeReplaced) {
		return failure
	}
	return fmt.Errorf("%w: %w", ErrFailed, failure)
}

// failAndMuteRaft is like [lifecycle.Life.Fail], for an error that also terminates one of raft's
// goroutines, possibly the main goroutine. raft may then stop responding to calls, so it is marked
// as muted, and the shutdown does not wait for its callers.
func (n *Node) failAndMuteRaft(err error) {
	n.life.Fail(err)
	n.raft.Mute()
}

// watchFailure waits until the node fails or stops. After a failure, it logs the cause, cancels the
// node's context and starts shutting down Raft, without waiting for a call of Stop.
func (n *Node) watchFailure() {
	select {
	case <-n.life.Failed():
		err := n.life.Failure()
		n.recordDivergence(err)
		level := slog.LevelError
		if errors.Is(err, ErrNodeRemoved) {
			level = slog.LevelInfo
		}
		n.logger.Log(context.Background(), level, "node stopped itself", "why", classifyFailure(err))
		n.life.End(classifyFailure(err))
	case <-n.life.Context.Done():
	}

	select {
	case <-n.raft.Muted():
		// raft has lost a goroutine, so its callers wait until it shuts down. quiesce would block.
	default:
		if n.life.Failure() == nil {
			return // a normal Stop, which shuts down Raft itself
		}
		n.quiesce()
	}
	n.raft.BeginShutdown() // close waits for the shutdown
}

// Done returns a channel that is closed when the node stops or fails. [Node.Err] then returns the
// reason.
func (n *Node) Done() <-chan struct{} { return n.life.Context.Done() }

// Err returns nil until Done is closed. Afterwards it returns [ErrNotRunning], [ErrFailed] with its
// cause, [ErrNodeRemoved] or [ErrNodeReplaced].
func (n *Node) Err() error { return context.Cause(n.life.Context) }
