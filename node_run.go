package skiff

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/skiffdb/skiff/internal/node/lifecycle"
)

// runRepairGrace is the time for the function of Run to return before a repair.
const runRepairGrace = time.Minute

// Run starts the node, calls fn, and stops the node when fn has returned or panicked. Use it
// instead of [Node.Start] and [Node.Stop], once per Node. fn is the part of the program that uses
// the node, such as a worker or a gRPC server. For an HTTP server, use Serve of package web. Run
// handles no signals; get ctx from [os/signal.NotifyContext].
//
// An error means that the program should restart: exit with status 1, or run a new Node. nil means
// that it should stay down: exit with status 0.
//
// # The function
//
// Run calls fn on the caller's goroutine, and only if Start succeeds. It does not wait for a
// quorum; the calls of a [DB] do that. The context of fn is canceled when ctx is done, when the
// node has failed, was removed or was stopped, and when a restart would repair the replica
// ([Repairable]).
//
// fn must then wait for its goroutines and return, because Run waits for it without a limit. Unless
// the node has stopped, it serves until fn returns. So fn can finish its work, with a context from
// [context.WithoutCancel] that has a timeout. Stop then gets a new context with a deadline of ten
// seconds, or 18 with [Options.LeaveOnStop] and without [Options.Nonvoter]. If fn delays a repair for
// a minute, the node fails ([ErrFailed]), so that a liveness probe notices.
//
// If fn returns before its context is canceled, that also ends Run. A restart takes a voter down
// for a while, so fn should retry after temporary errors, such as [ErrNotApplied] or [ErrCorrupt].
//
// # A worker with a lock
//
// The context of a lock or a [Lease] is independent of the context of fn, so a worker must watch
// both. It should release its lock after an error, and queue again. The error may affect only this
// node, as ErrCorrupt does until the repair, and then another node can do the work. The example
// shows such a worker.
//
// A removed node can no longer write, so its locks and its places in their queues stay until their
// TTL. To hand them over at once, stop the process before you remove its node.
//
// # The result
//
// The result is an error if Start, fn or Stop fails, or the node does ([Node.Err]). It is an
// [ErrCorrupt] if the node needs a restart for its repair. fn may return the error or the cause of
// its canceled context, also wrapped or joined with other errors; Run only logs that. Otherwise the
// result is nil: ctx is done, Stop was called, or fn has returned nil on its own. [ErrStillVoter] is
// only logged.
//
// After a removal from the cluster, the result is usually nil, whatever fn returns. Node.Err has
// the reason, [ErrNodeRemoved] or [ErrNodeReplaced]. A removed node that cannot join again also
// gets nil at every later start, and fn is not called.
//
// Run returns the reason if the removal may be unintended, and the restart would join the cluster
// again. A node with [Options.Join], Discover or AwaitJoin gets it in three cases:
//
//   - It was removed while it was down, or before it had reached a leader.
//   - It has [Options.Nonvoter] or [Options.LeaveOnStop]. The leader may have removed it only
//     because it was paused. To remove such a node for good, stop its service.
//   - Another process has replaced it.
//
// A node with only Peers gets it in one case: it was interrupted during LeaveOnStop.
func (n *Node) Run(ctx context.Context, fn func(context.Context) error) (err error) {
	r := &runner{node: n, repairable: n.Subscribe(1, KindRepairable)} // before Start, which can emit the event
	defer r.repairable.Close()

	if err := n.Start(ctx); err != nil {
		return r.startResult(ctx, err)
	}
	defer func() { err = r.stop(ctx, err) }() // also after a panic

	fnErr := r.call(ctx, fn)
	return r.result(ctx, fnErr)
}

// runner holds the state of one call of Run.
type runner struct {
	node       *Node
	repairable *Subscription

	// The goroutines of call set these fields. They may be read once call has returned.
	repair    error // asks for the restart that repairs the replica; nil if none is needed
	confirmed bool  // a leader has confirmed the node's membership; see confirmMembership

	staysRemoved bool // set by result: the node was removed, and no error may cause a restart
}

// startResult returns the result of Run after Start has failed.
func (r *runner) startResult(ctx context.Context, err error) error {
	if errors.Is(err, ErrNodeRemoved) { // the options do not let the node join again
		r.warn("not starting", err)
		return nil
	}
	if ctx.Err() != nil {
		return nil //nolint:nilerr // the program was asked to stop
	}
	return err
}

// call calls fn with a context that is also canceled when the node stops or needs a repair. It
// returns the error of fn, unless that is the cancellation.
func (r *runner) call(ctx context.Context, fn func(context.Context) error) error {
	ctx, release := r.node.life.UntilStopped(ctx)
	defer release()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	var watchers sync.WaitGroup
	defer watchers.Wait()
	untilReturn, returned := context.WithCancel(context.WithoutCancel(ctx))
	defer returned()

	watchers.Go(func() { r.repair = r.watchRepairable(untilReturn, cancel) })
	if r.node.member.Rejoin.AfterRemovalWhileDown {
		watchers.Go(func() { r.confirmed = r.confirmMembership(untilReturn) })
	}

	err := fn(ctx)
	if ctx.Err() != nil && (errors.Is(err, ctx.Err()) || errors.Is(err, context.Cause(ctx))) {
		// A failure may be joined with the cancellation, such as that of a deferred Close.
		r.node.logger.Info("the function of Run was canceled", "err", err)
		return nil
	}
	return err
}

// watchRepairable cancels the function of Run when the node emits Repairable, and returns that
// request for a restart. It returns nil if there is no such event. ctx is done when the function
// has returned.
func (r *runner) watchRepairable(ctx context.Context, cancelFn context.CancelCauseFunc) error {
	n := r.node
	select {
	case <-ctx.Done():
		return nil
	case _, open := <-r.repairable.C:
		if !open { // Stop was called
			return nil
		}
	}

	repair := n.wrap("run", ErrCorrupt, fmt.Errorf("a restart repairs the replica: %s", n.damage.description()))
	cancelFn(repair)

	// Unlike after a signal, no supervisor is waiting to kill a process that hangs now.
	select {
	case <-ctx.Done():
	case <-time.After(runRepairGrace): // no grace: far longer than any scheduling delay
		n.life.Fail(fmt.Errorf("the function of Run has not returned %v after its cancellation", runRepairGrace))
	}
	return repair
}

// confirmMembership asks the leader until it confirms that this node is a member. A removal after
// that did not happen while the node was down. The result is false if ctx is done first.
//
// Mere contact with a leader would prove nothing: it also sends its log to a member that it
// removes.
func (r *runner) confirmMembership(ctx context.Context) bool {
	n := r.node
	ctx, release := n.life.UntilStopped(ctx)
	defer release()

	for try := 0; ; try++ {
		leaderChanged := n.replica.LeaderChanged()
		if n.member.ConfirmMembership(ctx) {
			return true
		}
		if err := n.options.ownRetries().Pause(ctx, try, leaderChanged); err != nil {
			return false
		}
	}
}

// result returns the result of Run, apart from the error of Stop. fnErr is the result of call.
func (r *runner) result(ctx context.Context, fnErr error) error {
	life := r.node.life
	failure := life.Failure()
	stopCalled := !life.IsRunning()
	removed := errors.Is(failure, ErrNodeRemoved) || errors.Is(failure, ErrNodeReplaced)

	switch {
	case removed && (stopCalled || ctx.Err() != nil || !r.rejoinsAfter(failure)):
		r.staysRemoved = true
		return fnErr
	case removed:
		removal := fmt.Errorf("%w; a restart joins the cluster again", classifyFailure(failure))
		return errors.Join(removal, r.repair, fnErr)
	case failure != nil:
		return errors.Join(classifyFailure(failure), r.repair, fnErr)
	case r.repair != nil && ctx.Err() == nil:
		return errors.Join(r.repair, fnErr)
	case stopCalled:
		r.warn("not restarting a node that was stopped", fnErr)
		return nil
	}
	return fnErr
}

// rejoinsAfter reports whether Run asks for a restart after a removal or a replacement.
func (r *runner) rejoinsAfter(removal error) bool {
	o, rejoin := r.node.options, r.node.member.Rejoin
	if rejoin.AfterRemovalWhileDown && !r.confirmed {
		return true
	}

	mayBeUnintended := o.Nonvoter || o.LeaveOnStop || errors.Is(removal, ErrNodeReplaced)
	return rejoin.AfterRemoval && mayBeUnintended
}

// stop stops the node, and adds the error of that to the result of Run.
func (r *runner) stop(ctx context.Context, result error) error {
	timeout := lifecycle.StopTimeout(r.node.options.LeaveOnStop, r.node.options.Nonvoter)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout) // no grace: the supervisor gives none
	defer cancel()

	// The node has logged ErrStillVoter. Returning it would ask for a restart.
	if err := r.node.Stop(ctx); !errors.Is(err, ErrStillVoter) {
		result = errors.Join(result, err)
	}

	if r.staysRemoved { // with Join, a restart would undo the removal
		r.warn("not restarting a node that was removed", result)
		return nil
	}
	return result
}

// warn logs an error that Run does not return, unless it is nil. The process may exit next, so warn
// waits for the log.
func (r *runner) warn(message string, err error) {
	if err == nil {
		return
	}

	r.node.logger.Warn(message, "err", err)
	r.node.logHandler.Flush(time.Second)
}
