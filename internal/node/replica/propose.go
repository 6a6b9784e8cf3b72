package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// Send makes one attempt to apply a command through the leader, on behalf of caller (see
// [command.Stamp]). After [errs.ErrNotApplied], the command is not in the Raft log. After any other
// error, it may be.
func (r *Replica) Send(ctx context.Context, caller access.Caller, cmd []byte) (res command.Result, err error) {
	if err := checkCaller(caller); err != nil {
		return command.Result{}, err
	}

	err = r.AtLeader(ctx, func(ctx context.Context) (err error) {
		res, err = r.apply(ctx, caller, cmd)
		return err
	}, func(ctx context.Context, leader string) (err error) {
		res, err = r.forward(ctx, leader, caller, cmd)
		return err
	})

	if err == ErrUnknownLeader {
		err = errs.WithCause(errs.ErrNotApplied, err)
	}
	return res, err
}

// checkCaller returns an error if a caller's name does not fit into the stamp of a log entry.
func checkCaller(caller access.Caller) error {
	if len(caller) > command.MaxCaller {
		return errs.WithCause(errs.ErrNotApplied, fmt.Errorf("the caller's name has %d bytes", len(caller)))
	}
	return nil
}

// SendForClient is Send for a remote client; ctx must be the context of the client's request. It
// waits a limited time for a leader, because the client could only poll. The error is
// [errs.ErrNotApplied] or [errs.ErrUnknownOutcome].
func (r *Replica) SendForClient(ctx context.Context, caller access.Caller, cmd []byte) (command.Result, error) {
	for try := 0; ; try++ {
		changed := r.LeaderChanged()
		res, err := r.Send(ctx, caller, cmd)
		leaderUnavailable := errors.Is(err, errs.ErrNoLeader) || errors.Is(err, errs.ErrUnreachable)
		retryable := leaderUnavailable && errors.Is(err, errs.ErrNotApplied)
		if !retryable {
			return res, withOutcome(err)
		}

		// No event reports that a new leader is ready to serve, so the pauses stay short.
		if r.PauseForLeader(ctx, min(try, 2), changed) != nil {
			return res, err
		}
	}
}

// forward sends a command to the leader. It has no timeout of its own, because retries would only
// add load to a slow leader. It fails when the connection is lost or the leader changes.
func (r *Replica) forward(
	ctx context.Context, leader string, caller access.Caller, cmd []byte,
) (command.Result, error) {
	end, err := r.lanes.beginForward(ctx, cmd)
	if err != nil {
		return command.Result{}, errs.WithCause(errs.ErrNotApplied, err)
	}
	defer end()

	method := protocol.MethodPropose
	if caller != "" { // the caller's name is prepended, which copies the command
		method = protocol.MethodProposeFor
		cmd = protocol.WithCaller(string(caller), cmd)
	}

	reply, err := r.peers.Call(ctx, leader, method, cmd)
	if err != nil {
		return command.Result{}, forwardError(leader, err)
	}
	return command.DecodeResult(reply)
}

// forwardError translates the error of a request that has carried a command to the leader.
func forwardError(leader string, err error) error {
	if rpc.Answered(err) {
		return protocol.RemoteStopped(errs.ErrNoLeader, leader, protocol.DecodeError(err))
	}
	return protocol.SendError(err)
}

// apply applies a caller's command on this node, the leader, and returns its result.
func (r *Replica) apply(ctx context.Context, caller access.Caller, cmd []byte) (command.Result, error) {
	if _, err := r.raft.Term(); err != nil { // fails unless this node is the leader
		return command.Result{}, errs.WithCause(errs.ErrNotApplied, err)
	}

	if r.repeatsPrevious(caller, cmd) {
		if err := r.AwaitReadable(ctx, ByHeartbeats); err != nil {
			return command.Result{}, errs.WithCause(errs.ErrNotApplied, err)
		}
		if r.repeatsPrevious(caller, cmd) { // now by a linearizable read
			return command.Result{Index: r.state.Applied()}, nil
		}
	}
	return r.proposeFor(ctx, caller, cmd)
}

// repeatsPrevious reports whether cmd is an admin's KeepPrevious with the current prefixes. Its
// entry would only discard the values kept so far. Programs repeat that call at each start, when
// their own node lags, so the leader decides.
func (r *Replica) repeatsPrevious(caller access.Caller, cmd []byte) bool {
	if !command.IsPrevious(cmd) {
		return false
	}
	c, err := command.Decode(cmd)
	return err == nil && r.state.KeepsPreviousOnlyOf(c.Prefixes) &&
		r.state.Rights().Check(caller, access.Administration) == nil
}

// Propose appends one of this node's own commands to the Raft log, and waits for the result. It
// fails unless this node is the leader. Such commands are few, and do not wait under overload.
func (r *Replica) Propose(ctx context.Context, cmd []byte) (command.Result, error) {
	return r.proposeFor(urgent(ctx), "", cmd)
}

// proposeFor is Propose on behalf of a caller. It stamps the entry with the caller's name and the
// cluster time. The stamp is never earlier than the state's time, so that a watch, which reads the
// time from the entry, agrees with TimeOf, which reads it from the state.
func (r *Replica) proposeFor(ctx context.Context, caller access.Caller, cmd []byte) (command.Result, error) {
	end, err := r.lanes.beginPropose(ctx, r.raft, cmd)
	if err != nil {
		return command.Result{}, errs.WithCause(errs.ErrNotApplied, err)
	}
	defer end()

	if err := r.checkSpace(ctx, cmd); err != nil {
		return command.Result{}, errs.WithCause(errs.ErrNotApplied, err)
	}
	if r.config.Compress && r.state.Level() >= command.LevelCompression { // after all limits
		cmd = command.Compress(cmd)
	}

	stamp := command.EncodeStamp(command.Stamp{Time: max(r.config.Time.Now(), r.state.Time()), Caller: string(caller)})
	propose := r.raft.Propose
	if isUrgent(ctx) {
		propose = r.raft.ProposeUrgent
	}
	response, err := propose(ctx, raft.Log{Data: cmd, Extensions: command.AppendChecksum(stamp, cmd)})
	if notProposed := new(consensus.NotProposedError); errors.As(err, &notProposed) {
		return command.Result{}, errs.WithCause(errs.ErrNotApplied, notProposed.Err)
	}
	if err != nil {
		return command.Result{}, err
	}

	switch response := response.(type) {
	case command.Result:
		return response, nil
	case error:
		return command.Result{}, response
	default:
		return command.Result{}, fmt.Errorf("state machine answered with a %T", response)
	}
}

// applyForwarded validates and applies a command that another node has forwarded, and returns the
// encoded result.
func (r *Replica) applyForwarded(ctx context.Context, caller access.Caller, cmd []byte) ([]byte, error) {
	if _, err := r.Decode(cmd); err != nil {
		return nil, err
	}

	r.raft.AwaitReady(ctx)
	res, err := r.apply(ctx, caller, cmd)
	if err != nil {
		return nil, withOutcome(err)
	}
	return command.EncodeResult(res), nil
}

// withOutcome wraps an error of Send in [errs.ErrUnknownOutcome], unless it is
// [errs.ErrNotApplied].
func withOutcome(err error) error {
	if err == nil || errors.Is(err, errs.ErrNotApplied) {
		return err
	}
	return errs.WithCause(errs.ErrUnknownOutcome, err)
}

// writerCommands are the kinds of commands that other nodes and clients may send. Only the leader
// itself creates the others.
var writerCommands = []command.Kind{
	command.KindWrite, command.KindRegister, command.KindResolve, command.KindEnd,
	command.KindAccess, command.KindSessionAccess, command.KindPrevious,
}

// Decode decodes and validates a command from another node or a client, before it is appended to
// the Raft log. An entry that cannot be decoded would stop every node.
func (r *Replica) Decode(cmd []byte) (*command.Command, error) {
	c, err := command.Decode(cmd)
	if err == nil && !slices.Contains(writerCommands, c.Kind) {
		err = fmt.Errorf("%w: only the leader makes commands of kind %d", protocol.ErrMalformed, c.Kind)
	}
	if err == nil {
		err = checkOps(c.Writes)
	}
	if err != nil {
		return nil, errs.WithCause(errs.ErrNotApplied, err)
	}

	// This node's state may lag. A leader that serves has the minimum level, or refuses the command itself.
	level := max(r.state.Level(), r.config.Levels.Min().Number)
	if needed := r.config.Levels.LowestFor(c.NewestKind(), c.Writes...); needed > level {
		return nil, errs.WithCause(errs.ErrNotApplied,
			fmt.Errorf("the command needs feature level %d, and this node is at level %d", needed, level))
	}
	return c, nil
}

// checkOps returns an error for an operation that no other node or client may send.
func checkOps(writes []command.Write) error {
	for _, w := range writes {
		for _, op := range w.Ops {
			switch {
			case keyspace.IsReserved(op.Key):
				return fmt.Errorf("%w: a key outside all key spaces of this version", protocol.ErrMalformed)
			case op.Compressed: // it might not decompress, or exceed the limits when it does
				return fmt.Errorf("%w: only the leader compresses values", protocol.ErrMalformed)
			}
		}
	}
	return nil
}

// expireIdleSessions closes the sessions of idle writers (see session.ExpireIdle) whenever this
// node is the leader, until the node stops.
func (r *Replica) expireIdleSessions() {
	for r.ctx.Err() == nil {
		ctx, cancel := untilLeaderChanges(r.ctx, r.raft.Epoch())
		if r.raft.IsLeader() {
			session.ExpireIdle(ctx, r.state, statemachine.MaxSessions,
				func(ctx context.Context, endCommand []byte) error {
					_, err := r.Propose(ctx, endCommand)
					return err
				})
		}
		<-ctx.Done() // wait for the next leader change
		cancel()
	}
}
