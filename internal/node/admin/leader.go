// Package admin makes the leader's administrative changes: membership, promotion and demotion,
// leadership transfer, and placement. Any member can request a change; [Leader.Do] forwards it to
// the leader.
package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/skiffdb/skiff/internal/base/dedup"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/logutil"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/membership/placement"
	"github.com/skiffdb/skiff/internal/node/lifecycle"
	"github.com/skiffdb/skiff/internal/node/replica"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// Config holds the dependencies of a Leader, which its node provides. All fields except Region, Zone
// and Active are required.
type Config struct {
	Address      string
	Region, Zone string // where the node runs
	InMemory     bool   // this node has no data directory

	HeartbeatTimeout, ElectionTimeout, RPCTimeout time.Duration

	// Pause backs off before retry number try. It returns sooner if the channel wake is closed. It
	// returns an error when ctx is done.
	Pause func(ctx context.Context, try int, wake <-chan struct{}) error

	Life    *lifecycle.Life
	Raft    *consensus.Raft
	Replica *replica.Replica
	Peers   *rpc.Pool
	State   State
	Logger  *slog.Logger

	ClusterID   func() wire.ClusterID                    // zero while unknown
	Progress    func(address string) wire.Progress       // a member's latest known data directory, process start and log position
	Warn        func(err error, msg string, args ...any) // reports a problem to the operator
	OnPlacement func(placement.Change)                   // called after the placement policy has made a change
	Policy      func() (p placement.Policy, set bool)    // returns the placement policy, if one is set
	Vetoes      func() bool                              // see Pace.Veto
	Active      func() bool                              // see WithActive
	Flooded     func() bool                              // see replica.Replica.Flooded

	// Hello requests a node's identity and status. It dials immediately, even if earlier
	// connections to the node have failed.
	Hello func(ctx context.Context, peer string) (membership.Hello, error)
	// OnNoSuccessor is called when no voter takes over from a leader that is to be removed.
	OnNoSuccessor func(ctx context.Context)
	// CheckLevel returns an error if a node does not support the cluster's feature level.
	CheckLevel func(membership.Hello) error

	// PendingVoters returns the pending voters in the replicated state, and UpdatePendingVoters
	// modifies them. See cluster.StoredPendingVoters and cluster.UpdatePendingVoters.
	PendingVoters       func() map[string]uint64
	UpdatePendingVoters func(ctx context.Context, change func(all map[string]uint64)) error
}

// State is the replicated state, as far as this node has applied the log.
type State interface {
	Applied() uint64
	// Admitted returns the record of the log entry that made a process the member at address.
	Admitted(address string) (statemachine.Admission, bool)
	// Location returns a member's region and zone, and whether a placement policy may promote it.
	Location(address string) command.Location
}

// Leader makes administrative changes while its node is the leader, and forwards them to the leader
// otherwise. It is safe for concurrent use.
type Leader struct {
	cluster
	config Config
	warned logutil.RepeatFilter // rate-limits warnings about unreachable members
	calls  dedup.Table[outcome] // the changes that this node has made or refused

	leaveRequests leaveRequests
	disks         disks

	named         atomic.Pointer[naming]    // the latest transfer that has named this node, or nil
	cpuHandoverAt atomic.Pointer[time.Time] // the latest handover for lack of CPU, or nil
}

// New returns a node's Leader. Every node has one, whatever its Raft state.
func New(c Config) *Leader {
	l := &Leader{config: c}
	l.cluster = liveCluster{Raft: c.Raft, Leader: l}
	return l
}

// errEarlierTerm refuses what may be a late copy of a call. A caller that still waits retries.
var errEarlierTerm = fmt.Errorf("%w: there has been an election since the request was sent", errs.ErrNoLeader)

// Do sends a change to the leader, and retries until a leader has responded or ctx is done.
func (l *Leader) Do(ctx context.Context, c membership.Change) error {
	if ctx.Err() != nil {
		return errs.ContextError(ctx)
	}

	ownsTerm := c.NamesTerm() && c.Term == 0 // otherwise only the client knows whether it still waits
	for try := 0; ; try++ {
		leaderChanged := l.config.Replica.LeaderChanged()
		if term := l.config.Raft.CurrentTerm(); ownsTerm {
			c.Term = term
		} else if c.BeganBefore(term) {
			return errEarlierTerm
		}

		if isTransferWithoutOldLeader(c) {
			// A transfer to any voter must name the leader that is to step down, or a retry would
			// transfer the leadership again. A read index ensures that this node knows that leader.
			if _, err := l.config.Replica.ReadIndex(ctx, replica.ByHeartbeats); err != nil {
				return err
			}
			c.From = l.config.Raft.Leader()
		}

		if deadline, ok := ctx.Deadline(); ok && c.Stop != membership.NotStopping {
			c.TimeLeft = time.Until(deadline)
		}

		err := l.tryChange(ctx, c)
		if err == nil {
			return nil
		}

		var retryable retryableError
		if !errors.As(err, &retryable) {
			return err
		}
		if !retryable.noEffect {
			c.Again = true // the retry must succeed even if this attempt has made the change
		}

		giveUp := l.config.Replica.PauseForLeader(ctx, try, leaderChanged)
		removesSelf := c.Op == membership.OpLeave && c.Address == l.config.Address
		switch {
		case giveUp == nil: // retry
		case removesSelf && errors.Is(context.Cause(l.config.Life.Context), errs.ErrNodeRemoved):
			return nil // this node learned of its removal before the reply arrived
		default:
			return session.GaveUp(giveUp, retryable.error)
		}
	}
}

// isTransferWithoutOldLeader reports whether c transfers the leadership to any voter, but does not
// yet name the leader that must step down. Without that name, a retry would transfer it again.
func isTransferWithoutOldLeader(c membership.Change) bool {
	return c.Op == membership.OpTransfer && c.Address == "" && c.From == ""
}

// retryableError wraps the error of an attempt at a node that is no longer the leader, or was
// unreachable.
type retryableError struct {
	error
	noEffect bool // the attempt certainly changed nothing
}

func (e retryableError) Unwrap() error { return e.error }

// tryChange makes one attempt at a change, on this node or by a request to the leader. It returns a
// retryableError if another attempt may succeed.
func (l *Leader) tryChange(ctx context.Context, c membership.Change) error {
	if isTransferWithoutOldLeader(c) {
		// Do has found no leader to name as the one that must step down.
		return retryableError{error: errs.ErrNoLeader, noEffect: true}
	}
	err := l.config.Replica.AtLeader(ctx, func(ctx context.Context) error {
		return markRetryable(l.Apply(ctx, c))
	}, func(leaderCtx context.Context, leader string) error {
		if c.Op == membership.OpTransfer { // a transfer changes the leader, which must not cancel the request
			return l.send(ctx, leader, c)
		}
		return l.send(leaderCtx, leader, c)
	})
	if err == replica.ErrUnknownLeader {
		return retryableError{error: err, noEffect: true}
	}
	return err
}

// send sends a change to the leader, which is another node.
func (l *Leader) send(ctx context.Context, leader string, c membership.Change) error {
	payload, err := c.Encode()
	if err != nil {
		return err
	}

	_, err = l.config.Peers.Call(ctx, leader, protocol.MethodChange, payload)
	switch {
	case err == nil:
		return nil
	case rpc.Answered(err):
		return markRetryable(protocol.RemoteStopped(errs.ErrNoLeader, leader, protocol.DecodeError(err)))
	}

	// Only the leader knows why a join does not complete. A client has a tenth of its time left, so it
	// gets ErrNoLeader, which makes it fail over.
	askElsewhere := c.Op == membership.OpJoin && replica.IsForClient(ctx)
	noEffect := errors.Is(err, errs.ErrUnreachable) || errors.Is(err, errs.ErrPeerRefused)
	if ctx.Err() != nil && !noEffect && l.config.Raft.Leader() == leader && !askElsewhere {
		// The caller has given up while the leader is still at work, as during a long catch-up.
		return retryableError{
			error: fmt.Errorf("the leader, %s, has not completed the request: %w", address.Short(leader), err),
		}
	}

	// The connection or the leader was lost.
	return retryableError{error: fmt.Errorf("%w: %w", errs.ErrNoLeader, err), noEffect: noEffect}
}

// markRetryable wraps err in a retryableError if it means that the node is not the leader or has
// stopped.
func markRetryable(err error) error {
	switch {
	case errors.Is(err, errs.ErrNoLeader), protocol.HasStopped(err):
		return retryableError{error: err, noEffect: false}
	}
	return err
}

// RequestJoin asks a leader to add this node to its cluster, or to change this node's address if
// p.From is set. The error is errs.ErrNoLeader if that node is unreachable or no longer the leader.
func (l *Leader) RequestJoin(ctx context.Context, leader string, p membership.JoinRequest) error {
	c := membership.Change{
		Op:        membership.OpJoin,
		Address:   p.Address,
		Nonvoter:  p.Nonvoter,
		Again:     p.Again,
		OnStartup: true,
		Call:      p.Call,
	}
	if p.From != "" {
		c.Op, c.From = membership.OpMove, p.From
	}

	err := l.send(ctx, leader, c)
	if _, retryable := errors.AsType[retryableError](err); retryable && !errors.Is(err, errs.ErrNoLeader) {
		return fmt.Errorf("%w: %w", errs.ErrNoLeader, err)
	}
	return err
}

// Apply validates a membership change or leadership transfer, and makes it on this node, which must
// be the leader.
func (l *Leader) Apply(ctx context.Context, c membership.Change) error {
	if c.Op == membership.OpTransfer && l.config.Raft.IsLeader() {
		l.noteTransfer(c) // even if this leader is not ready yet
	}
	switch term, err := l.Term(); {
	case err != nil:
		return err
	case c.BeganBefore(term):
		return errEarlierTerm
	}

	for _, a := range []string{c.Address, c.From} {
		if canonical, err := address.Canonical(a); a != "" && (err != nil || canonical != a) {
			return fmt.Errorf("%w: address %.400q", protocol.ErrMalformed, a)
		}
	}

	err := l.Once(ctx, c.Call, func() error { return l.applyWhileLeading(ctx, c) })
	if c.Op == membership.OpLeave && c.Again && errors.Is(err, errs.ErrNotMember) {
		return l.Barrier(ctx) // the first copy was late, and an interrupted retry had removed the member
	}
	return err
}

// outcome is the final result of a change: nil, or the reason for its refusal.
type outcome struct{ err error }

// Once makes a change, unless this node has finished another copy of the call. It also remembers a
// refusal, because the caller takes that to mean that the change will not happen. The next copy
// resumes a change that was interrupted.
func (l *Leader) Once(ctx context.Context, call dedup.ID, change func() error) error {
	final, err := l.calls.Do(ctx, call, func() (outcome, error) {
		err := change()
		if err != nil && (ctx.Err() != nil || protocol.RetryElsewhere(err)) {
			return outcome{}, err
		}
		return outcome{err: err}, nil
	})
	return cmp.Or(err, final.err)
}

// applyWhileLeading makes a valid change. Only a transfer outlasts this node's leadership.
func (l *Leader) applyWhileLeading(ctx context.Context, c membership.Change) error {
	if c.Op == membership.OpTransfer {
		return l.applyTransfer(ctx, c)
	}
	ctx, cancel := l.config.Raft.WhileLeading(ctx)
	defer cancel()

	err := l.Change(ctx, c)
	if cause := context.Cause(ctx); err != nil && errors.Is(cause, errs.ErrNoLeader) {
		return cause // err is only a consequence of the lost leadership
	}
	return err
}
