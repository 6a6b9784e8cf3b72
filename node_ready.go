package skiff

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/problem"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/node/lifecycle"
	"github.com/skiffdb/skiff/internal/node/replica"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

// readiness tracks whether the cluster is usable from this node, and emits Ready and NotReady. It
// is safe for concurrent use.
type readiness struct {
	ctx      context.Context // the node's context
	emit     func(Event)
	checks   *syncutil.Coalescer[struct{}] // concurrent callers share one check
	checkDue chan struct{}                 // signaled when watchReady should check again

	grace time.Duration // how long a leader change may take before NotReady is emitted

	mu            sync.Mutex
	ready         bool      // the last reported readiness
	changingSince time.Time // start of the current leader change; zero if there is no change

	eta etaEstimator // estimates the remaining catch-up time
}

// incompleteError means that the cluster has quorum, but this node still has to catch up or is
// waiting for promotion to voter.
type incompleteError struct{ error }

func (e *incompleteError) Unwrap() error { return e.error }

// newReadiness returns a node's readiness tracker. reason returns why the node is not ready, or nil
// if it is ready. During a leader change, a ready node stays ready for the duration grace.
func newReadiness(
	l *lifecycle.Life, grace time.Duration, reason func(context.Context) error, emit func(Event),
) *readiness {
	r := &readiness{ctx: l.Context, grace: grace, emit: emit, checkDue: make(chan struct{}, 1)}
	r.checks = syncutil.NewCoalescer(l.Context, &l.Tasks, contextError, func(ctx context.Context) (struct{}, error) {
		err := reason(ctx)
		r.report(err)
		return struct{}{}, err
	})
	return r
}

// check returns nil if the node is ready now, and otherwise the reason. It also passes the result
// to report, which may emit an event.
func (r *readiness) check(ctx context.Context) error {
	_, err := r.checks.Do(ctx)
	return err
}

// checkSoon makes watchReady check again. It does not block.
func (r *readiness) checkSoon() {
	syncutil.Signal(r.checkDue)
}

// report records the result of a check, and emits an event if the readiness has changed. reason is
// nil if the node is ready. During a leader change, NotReady is delayed until the change has lasted
// for r.grace.
func (r *readiness) report(reason error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	ready := reason == nil && r.ctx.Err() == nil // the node may have stopped since the check
	if ready || !isLeaderChange(reason) {
		r.changingSince = time.Time{} // no leader change is in progress
	} else if r.changingSince.IsZero() {
		r.changingSince = time.Now()
	}
	withinGrace := !r.changingSince.IsZero() && time.Since(r.changingSince) < sched.Extend(r.grace) &&
		r.ctx.Err() == nil
	if ready == r.ready || withinGrace {
		return
	}

	r.ready = ready
	if ready {
		r.emit(Ready{})
	} else {
		r.emit(NotReady{})
	}
}

// isLeaderChange reports whether reason is a normal, brief effect of a leader change: there is no
// leader, the new leader is not ready, or this node lacks its latest entries.
func isLeaderChange(reason error) bool {
	_, behind := errors.AsType[*replica.Behind](reason)
	return behind || errors.Is(reason, ErrNoLeader)
}

// isReady returns the last reported readiness.
func (r *readiness) isReady() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.ready
}

// WaitReady blocks until the node is ready, which means all of the following:
//   - The cluster has quorum, and [Options.ReadyVoters] voters are alive.
//   - The node has applied all entries that were committed when it started to follow its leader.
//   - A node that is meant to be a voter has its vote. The exception is a node that joins on
//     startup and whose promotion is deferred; see [Options.Join].
//
// In a rolling restart, wait for that before you stop the next voter. It does not prove that the
// remaining voters can commit: a node stays ready if it falls behind later, or if its disk is full.
// [Node.WaitFor] checks that a member is in sync now.
//
// WaitReady returns an error when ctx is done, or when this node cannot become a member (see
// [ErrPeersDisagree], [ErrNotMember], [ErrOutdated]). The error lists the nodes that it is waiting
// for. A [Warning] lists them too, about ten seconds after the start and whenever the reason changes.
//
// If ctx is done while the cluster has quorum and the node only has to catch up, WaitReady emits a
// Warning and returns nil. The database works in that case, and a program that exited would have to
// start catching up again.
func (n *Node) WaitReady(ctx context.Context) (err error) {
	defer matchContext(ctx, &err)
	ctx, done, err := n.life.Enter(ctx)
	if err != nil {
		return n.wrap("wait until ready", nil, err)
	}
	defer done()

	var incomplete *incompleteError // set if the last check found quorum, and this node still catching up
	doneBeforeCall := ctx.Err() != nil
	for try := 0; ; try++ {
		leaderChanged := n.replica.LeaderChanged()
		if err := n.member.Bootstrapper.Problem(); err != nil { // waiting cannot make the node a member
			return n.wrap("wait until ready", nil, err)
		}

		_, err := n.replica.TryReadIndex(ctx, replica.ByHeartbeats) // succeeds only if a leader has quorum
		if err == nil {
			err = n.readiness.check(ctx)
		}
		if err == nil {
			return nil
		}

		if ctx.Err() == nil {
			incomplete, _ = errors.AsType[*incompleteError](err)
		}
		if stop := n.options.ownRetries().Pause(ctx, try, leaderChanged); stop != nil {
			if incomplete != nil && n.life.Context.Err() == nil {
				n.warn(n.waitingFor(), "WaitReady timed out, and the node is still catching up")
				return nil
			}
			if doneBeforeCall && n.leader() != "" {
				return n.wrap("wait until ready", nil, stop) // no attempt had a chance, so not ErrNoLeader
			}
			if errors.Is(err, ErrNoLeader) {
				err = n.waitingFor()
			}
			return n.wrap("wait until ready", ErrNoLeader, gaveUp(stop, err))
		}
	}
}

// watchReady runs the checks that emit Ready and NotReady. Leader changes and checkSoon trigger a
// check, and a failed check is retried. If ReadyVoters is set, it also polls how many voters the
// leader reaches.
func (n *Node) watchReady() {
	var tick <-chan time.Time
	if n.options.ReadyVoters > 0 {
		ticker := time.NewTicker(n.options.HeartbeatTimeout)
		defer ticker.Stop()
		tick = ticker.C
	}

	var retry <-chan time.Time
	leaderChanged := n.replica.LeaderChanged()
	backoff := initialReadyBackoff
	for {
		select {
		case <-n.readiness.checkDue: // signaled by checkSoon
			backoff = initialReadyBackoff
		case <-leaderChanged: // also fires when this node becomes ready to lead
			backoff = initialReadyBackoff
		case <-tick:
		case <-retry:
		case <-n.life.Context.Done():
			n.readiness.report(n.life.Context.Err())
			return
		}

		retry = nil
		leaderChanged = n.replica.LeaderChanged()
		err := n.readiness.check(n.life.Context)
		if _, incomplete := errors.AsType[*incompleteError](err); incomplete {
			// The cluster has quorum, but this node still has to catch up or to be promoted.
			retry = time.After(n.options.HeartbeatTimeout / 10) // no grace: a poll
			n.compareWithLeader(n.life.Context)                 // a diverged node may never catch up
		} else if err != nil || !n.compareWithLeader(n.life.Context) {
			// The node is not ready, or has not yet confirmed that its history matches the leader's.
			retry = time.After(min(backoff, n.options.HeartbeatTimeout)) // no grace: a backoff
			backoff = min(2*backoff, n.options.HeartbeatTimeout)
		}
	}
}

// initialReadyBackoff is the first delay between readiness checks after a leader change, because
// the new leader may not be ready for the first requests. The delay doubles up to HeartbeatTimeout.
const initialReadyBackoff = 2 * time.Millisecond

// compareWithLeader compares this node's history with the leader's by requesting a read index, so
// that even an idle node detects divergence. If the histories differ, the node stops; see
// [ErrDiverged]. The result is false if the caller should try again: no leader has confirmed its
// leadership, or this node has not applied the read index yet.
func (n *Node) compareWithLeader(ctx context.Context) bool {
	index, err := n.replica.TryReadIndex(ctx, replica.ByHeartbeats)
	if err != nil || n.fsm.Applied() >= index {
		return err == nil
	}
	if n.raft.AppliedIndex() >= index { // raft has passed the index, but the state machine has not
		// The leader has a write at this index. If this node has a different kind of entry there,
		// in the same term, the term had two leaders.
		if isWrite, err := n.log.IsStateMachineEntry(index); err == nil && !isWrite {
			_ = n.stopDiverged(index)
		}
	}
	return false
}

// notReadyReason returns why this node is not ready, or nil if it is ready; see [Node.WaitReady].
// Having a leader implies quorum: raft forgets a leader that sends no heartbeats, and a leader
// without quorum steps down. ReadyVoters can require more than a quorum.
func (n *Node) notReadyReason(ctx context.Context) error {
	if err := n.raft.Hung(); err != nil { // a disk write is stuck
		return err
	}
	if err := n.checkReadyVoters(ctx); err != nil {
		return err
	}
	if err := n.member.Bootstrapper.Incomplete(); err != nil { // not admitted, or its join is pending
		return &incompleteError{err}
	}

	err := n.replica.CatchUp(ctx)
	if behind, ok := errors.AsType[*replica.Behind](err); ok {
		return &incompleteError{behind}
	}
	return err
}

// checkReadyVoters returns an error unless there is a leader, and that leader reaches at least
// Options.ReadyVoters voters.
func (n *Node) checkReadyVoters(ctx context.Context) error {
	want := n.options.ReadyVoters
	checkCount := func(leader string, reached int, err error) error {
		if err == nil && reached < want {
			err = fmt.Errorf("%d voters answer the leader, %s, and ReadyVoters is %d", reached, leader, want)
		}
		return err
	}
	asLeader := func(context.Context) error {
		reached, err := n.reachedVoters()
		return checkCount(n.address, reached, err)
	}
	asFollower := func(ctx context.Context, leader string) error {
		if want == 0 {
			return nil
		}
		reached, err := n.askReachedVoters(ctx, leader)
		return checkCount(leader, reached, err)
	}

	return n.replica.AtLeader(ctx, asLeader, asFollower)
}

// askReachedVoters asks the leader, which is another node, how many voters it reaches.
func (n *Node) askReachedVoters(ctx context.Context, leader string) (int, error) {
	ctx, cancel := sched.WithTimeout(ctx, n.options.RPCTimeout)
	defer cancel()
	reply, err := n.peers.Call(ctx, leader, protocol.MethodLiveVoters, nil)
	if err != nil {
		return 0, fmt.Errorf("ask %s how many voters it reaches: %w", leader, err)
	}
	if len(reply) != 4 { // one uint32
		return 0, fmt.Errorf("%s sent a malformed reply of %d bytes", leader, len(reply))
	}
	return int(binary.BigEndian.Uint32(reply)), nil
}

// serveReachedVoters tells a follower how many voters this leader reaches; see askReachedVoters.
func (n *Node) serveReachedVoters(context.Context, []byte) ([]byte, error) {
	reached, err := n.reachedVoters()
	return binary.BigEndian.AppendUint32(nil, uint32(reached)), err
}

// waitingFor explains why this node is not ready. It reports either the catch-up progress, or the
// nodes that this node is waiting for with their last known errors. It sends no requests.
func (n *Node) waitingFor() error {
	if err := n.raft.Hung(); err != nil { // a disk write is stuck
		return err
	}
	if leader := n.leader(); leader != "" && leader != n.address {
		if progress := n.catchUpProgress(); progress != "" {
			return problem.Mark(problem.CatchingUp,
				fmt.Errorf("catching up with the leader, %s: %s", address.Short(leader), progress))
		}
		// The node may take part in Raft, but the leader may not have granted its join request yet.
		if n.member.Admitted() && n.member.Bootstrapper.Problem() == nil {
			if err := n.member.Bootstrapper.Incomplete(); err != nil {
				return err
			}
		}
	}
	return errs.WithCPUHint(n.member.Bootstrapper.WaitingFor(n.options.ReadyVoters, n.network.Failure),
		errs.ThisProcess)
}

// catchUpProgress describes the catch-up progress and the estimated remaining time. It returns ""
// if the node is not known to be behind.
func (n *Node) catchUpProgress() string {
	for _, t := range n.snapshotTransfers() {
		if t.Receiving {
			total := max(t.Total, t.Bytes)
			return fmt.Sprintf("it has received %d of about %d MiB%s",
				t.Bytes>>20, total>>20, n.readiness.eta.remaining(t.Bytes, total))
		}
	}

	behind := n.replica.Behind()
	if behind == nil && n.member.Copying() { // a node asks for its target only once its join is complete
		behind = &replica.Behind{Applied: n.fsm.Applied(), Last: n.member.Identity().Index}
	}
	if behind == nil {
		return ""
	}

	// First is the applied index when the catch-up began, and Last is its target.
	done := behind.Applied - behind.First
	total := behind.Last - behind.First
	return "it " + behind.Progress() + n.readiness.eta.remaining(int64(done), int64(total))
}

// etaEstimator estimates the remaining time of a task from its average rate so far. The zero value
// is ready for use. It is safe for concurrent use.
type etaEstimator struct {
	mu               sync.Mutex
	startTime        time.Time // when the estimator first saw the current task
	startDone, total int64     // the progress at startTime, and the task's size
}

// remaining returns the estimate as a suffix for a progress message, or "" while there is no
// estimate. A different total counts as a new task, and resets the estimator.
func (e *etaEstimator) remaining(done, total int64) string {
	e.mu.Lock()
	defer e.mu.Unlock()
	if total != e.total || done < e.startDone {
		e.startTime = time.Now()
		e.startDone = done
		e.total = total
	}
	if done == e.startDone {
		return ""
	}

	timePerUnit := float64(time.Since(e.startTime)) / float64(done-e.startDone)
	left := time.Duration(timePerUnit * float64(total-done))
	return fmt.Sprintf(", and needs %v more at this speed", max(left.Round(time.Second), time.Second))
}

// warnWhileWaiting periodically emits a Warning with the reason while the node is not ready, and
// logs when it has become ready. A wait that may still be part of a healthy start is only logged, at
// level Info. membership.WaitLogLimiter limits the rate.
func (n *Node) warnWhileWaiting() {
	var notes, warnings membership.WaitLogLimiter
	graceEnd := time.Now().Add(n.member.Bootstrapper.StartGrace())
	for range syncutil.Every(n.life.Context, 2*n.options.ElectionTimeout) {
		n.warnIfBusy()
		if n.readiness.isReady() {
			graceEnd = time.Time{}
			if noted, warned := notes.Stop(), warnings.Stop(); noted || warned {
				n.logger.Info("ready", "leader", n.leader())
			}
			continue
		}
		if !n.life.IsRunning() {
			continue
		}

		err := n.waitingFor()
		mayBeHealthy := time.Now().Before(graceEnd) && n.member.Bootstrapper.Problem() == nil
		switch {
		case mayBeHealthy && notes.Due(err.Error()):
			n.logger.Info("not ready", "err", err)
		case !mayBeHealthy && warnings.Due(err.Error()):
			n.warn(err, "not ready")
		}
	}
}

// warnIfBusy names the cause of what otherwise looks like a slow disk or network.
func (n *Node) warnIfBusy() {
	limiter := &n.logLimiter
	if n.options.Network != nil { // once for all groups
		limiter = &n.options.Network.logLimiter
	}
	if d := sched.Shortage(); d > 0 && limiter.First("out of CPU", 10*time.Minute) {
		n.logger.Warn("this process "+sched.OutOfCPU+", which delays each step of a request; "+sched.Advice,
			"delay", d.Round(time.Millisecond))
	}
}

// watchHungDisk polls for a hung disk. It triggers a readiness check when the disk hangs or
// recovers, and keeps notifying the leader while the disk hangs.
func (n *Node) watchHungDisk() {
	wasHung := false
	for range syncutil.Every(n.life.Context, consensus.HungInterval) {
		hung := n.raft.Hung() != nil
		if hung != wasHung {
			n.readiness.checkSoon()
		}
		if leader := n.leader(); hung && leader != "" && leader != n.address {
			ctx, cancel := context.WithTimeout(n.life.Context, consensus.HungInterval)
			_, _ = n.peers.Call(ctx, leader, protocol.MethodHung, []byte(n.address))
			cancel()
		}
		wasHung = hung
	}
}

// serveHung records a follower's report that its disk is hung. The payload is the follower's
// address.
func (n *Node) serveHung(_ context.Context, from []byte) ([]byte, error) {
	n.raft.PeerHangs(string(from))
	return nil, nil
}
