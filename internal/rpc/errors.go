package rpc

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"slices"
	"syscall"

	"github.com/skiffdb/skiff/internal/base/problem"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

var (
	// ErrOtherCluster means that a node belongs to another cluster. It is wrapped together with
	// ErrPeerRefused.
	ErrOtherCluster = withCause(problem.OtherCluster, "another cluster", "cluster mismatch")

	// ErrNoHandshake means that a connection was established, but the handshake got no reply. The
	// port belongs to another service, or the node is frozen. It is wrapped together with
	// ErrUnreachable.
	ErrNoHandshake = withCause(problem.NoHandshake, noHandshake, noHandshake)

	// ErrToken means that an access token is unknown or revoked. It is wrapped together with
	// ErrPeerRefused.
	ErrToken = errors.New("access token is not valid")
)

const noHandshake = "the port accepted the connection, but did not answer as a Skiff node"

// withCause returns an error with a text, and with the few words that [errs.Cause] reports for it.
func withCause(code, cause, text string) error {
	return problem.With(errors.New(text), problem.Problem{Code: code, Detail: cause})
}

// notConnected is the error of a Transport that could not open a connection.
type notConnected struct{ error }

func (e notConnected) Unwrap() error { return e.error }

// NotListening reports whether the Transport failed to connect for a reason other than a timeout or
// a missing permission, or the node is not ready to accept connections. Typically no process
// listens at the address, or the host name is unknown. That is normal while a machine or a node
// starts.
func NotListening(err error) bool {
	_, ok := errors.AsType[notConnected](err)
	return ok && !errors.Is(err, fs.ErrPermission)
}

// turnedAway is a refusal by, or of, a peer that may be in a cluster.
type turnedAway struct{ error }

func (e turnedAway) Unwrap() error { return e.error }

// TurnedAway reports whether a connection has failed although a node that may be in a cluster has
// answered. Either its refusal has a cluster ID, as for too many clients. Or the TLS handshake has
// failed on either side, or only one side has TLS, so that the node could not send an ID.
func TurnedAway(err error) bool {
	_, ok := errors.AsType[turnedAway](err)
	return ok
}

// Unresponsive reports whether a request timed out, or its connection was closed without a reply.
// The node may be suspended, overloaded or shutting down, a proxy may hold the port of a starting
// node, or the DNS lookup may still be running.
func Unresponsive(err error) bool {
	return slices.ContainsFunc([]error{
		context.DeadlineExceeded, os.ErrDeadlineExceeded,
		wire.ErrConnLost, io.EOF, io.ErrUnexpectedEOF, syscall.ECONNRESET, syscall.EPIPE,
	}, func(sign error) bool { return errors.Is(err, sign) })
}

// Answered reports whether err was returned by the peer's handler.
func Answered(err error) bool {
	_, ok := errors.AsType[*wire.RemoteError](err)
	return ok
}
