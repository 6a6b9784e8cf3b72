package protocol

import (
	"context"
	"errors"
	"fmt"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/problem"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// SendError classifies the error of an RPC that carried a command for the Raft log. The result is
// ErrNotApplied if the command certainly had no effect.
func SendError(err error) error {
	var remote *wire.RemoteError
	switch {
	case errors.As(err, &remote):
		return DecodeError(err)
	case errors.Is(err, errs.ErrUnreachable), errors.Is(err, errs.ErrPeerRefused):
		return errs.WithCause(errs.ErrNotApplied, err)
	case errors.Is(err, wire.ErrConnLost): // the command may have arrived
		return fmt.Errorf("%w: %w", errs.ErrUnreachable, err)
	}
	return err
}

// NoAnswer converts a connection failure to ErrUnreachable. Use it only for idempotent requests,
// where it does not matter whether the request was sent.
func NoAnswer(node string, err error) error {
	if errors.Is(err, wire.ErrConnLost) || errors.Is(err, wire.ErrNotSent) {
		err = errs.Unreachable(node, err)
	}
	return err
}

// HasStopped reports whether an error means that a node no longer serves requests.
func HasStopped(err error) bool {
	return errors.Is(err, errs.ErrNotRunning) || errors.Is(err, errs.ErrFailed) ||
		errors.Is(err, errs.ErrNodeRemoved) || errors.Is(err, errs.ErrNodeReplaced)
}

// RemoteStopped converts a reply that says that the remote node has stopped. The caller would take
// ErrNotRunning and similar errors to mean the local node, so the result wraps replacement instead,
// which is ErrNoLeader or ErrUnreachable. Other errors are returned unchanged.
func RemoteStopped(replacement error, node string, answer error) error {
	if !HasStopped(answer) || errors.Is(answer, errs.ErrUnreachable) { // ErrUnreachable: a third node has stopped
		return answer
	}
	err := fmt.Errorf("%w: %s: %v", replacement, node, answer) //nolint:errorlint // errors.Is must not match the remote error
	err = problem.With(err, errs.Cause(node, answer))
	if errors.Is(answer, errs.ErrNotApplied) {
		return errs.WithCause(errs.ErrNotApplied, err)
	}
	return err
}

// TooSlow marks err if it is a timeout that the node reported while the caller's own context was
// still live. RetryElsewhere is true for the result, because there is time left to try another
// node. Other errors are returned unchanged.
func TooSlow(ctx context.Context, err error) error {
	if rpc.Answered(err) && ctx.Err() == nil && errors.Is(DecodeError(err), context.DeadlineExceeded) {
		return fmt.Errorf("%w: %w", errTooSlow, err)
	}
	return err
}

// errTooSlow marks a timeout at the node that left the caller time to try another node.
var errTooSlow = errors.New("too slow")

// RetryElsewhere reports whether an error is specific to the node that returned it, so that another
// node may succeed.
func RetryElsewhere(err error) bool {
	if errors.Is(err, errTooSlow) {
		return true
	}
	err = DecodeError(err)
	return HasStopped(err) || errors.Is(err, errs.ErrNoLeader) || errors.Is(err, errs.ErrReadFailed)
}
