package protocol

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/problem"
	"github.com/skiffdb/skiff/internal/kv/feed"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// ErrMalformed means that a request or a reply cannot be decoded.
var ErrMalformed = errors.New("malformed request")

// ErrOldCaller is the reply to a request that only versions before [wire.OldestPeer] send.
var ErrOldCaller = fmt.Errorf("%w: the node no longer supports this request; upgrade the client to %s or later",
	errs.ErrOutdated, wire.OldestPeer)

// Unknown returns the error for a method that the receiver does not have.
func Unknown(method byte) error {
	if slices.Contains(retiredMethods, method) {
		return ErrOldCaller
	}
	return fmt.Errorf("%w: method %d", ErrMalformed, method)
}

// IsUnknown reports whether a reply says that the node does not have a method, and so has done
// nothing. [ErrMalformed] has no error code, so only its text identifies that reply.
func IsUnknown(err error, method byte) bool {
	remote, isRemote := errors.AsType[*wire.RemoteError](err)
	return isRemote && remote.Message == Unknown(method).Error()
}

// remoteErrors lists the sentinel errors that errors.Is still matches after transmission. An
// entry's index is its error code, which is part of the protocol. An error is sent with the codes
// of all entries that it matches.
var remoteErrors = []error{
	1:  errs.ErrUnknownOutcome,
	2:  errs.ErrConflict,
	3:  errs.ErrTooLarge,
	4:  errs.ErrViewLost,
	5:  errs.ErrFailed,
	6:  errs.ErrNotRunning,
	7:  errs.ErrNoLeader,
	8:  errs.ErrNotApplied,
	9:  leveldb.ErrNotFound,
	10: leveldb.ErrClosed,
	11: leveldb.ErrSnapshotReleased,
	12: errs.ErrCorrupt,
	13: context.DeadlineExceeded,
	14: errs.ErrUnreachable,
	15: errs.ErrPeerRefused,
	16: errs.ErrNotMember,
	17: errs.ErrNodeRemoved,
	18: errs.ErrNodeReplaced,
	19: errs.ErrQuorum,
	20: errs.ErrRejected,
	21: errs.ErrReadFailed,
	22: errs.ErrDiverged,
	23: errs.ErrRolledBack,
	24: errs.ErrTooManyWriters,
	25: errs.ErrOutdated,
	26: errs.ErrDenied,
	27: feed.ErrCompacted,
	28: feed.ErrUnknownVersion,
	29: errs.ErrLeaseEnded,
	30: errs.ErrTooManyLeases,
	31: errs.ErrNoSpace,
}

// EncodeError returns the wire form of err: its text, one code for each sentinel error that it
// matches, and its problems. It returns nil if err is nil.
func EncodeError(err error) error {
	if err == nil {
		return nil
	}
	err = errs.ExplainTimeout(err, "the node's process")
	remote := &wire.RemoteError{Message: err.Error()}
	for code, sentinel := range remoteErrors {
		if sentinel != nil && errors.Is(err, sentinel) {
			remote.Detail = append(remote.Detail, byte(code))
		}
	}
	if !IsLevelDB(err) { // it arrives bare
		remote.Detail = appendProblems(remote.Detail, problem.All(err))
	}
	return remote
}

// DecodeError turns an error from another node into an error that matches the same sentinel errors
// as the original; see [EncodeError]. Other errors are returned unchanged.
func DecodeError(err error) error {
	var remote *wire.RemoteError
	if !errors.As(err, &remote) {
		return err
	}
	failure := &remoteFailure{text: remote.Message}
	codes, problems, _ := bytes.Cut(remote.Detail, []byte{0})
	for _, code := range codes {
		if int(code) >= len(remoteErrors) {
			continue // from a newer version
		}
		if sentinel := remoteErrors[code]; !slices.Contains(failure.sentinels, sentinel) {
			failure.sentinels = append(failure.sentinels, sentinel)
		}
	}
	if len(failure.sentinels) == 1 && IsLevelDB(failure.sentinels[0]) {
		return failure.sentinels[0] // unwrapped, because callers compare it with ==
	}

	return problem.With(failure, decodeProblems(problems)...)
}

// remoteFailure is an error that another node has returned.
type remoteFailure struct {
	sentinels []error // what the original error matched
	text      string
}

func (e *remoteFailure) Error() string   { return e.text }
func (e *remoteFailure) Unwrap() []error { return e.sentinels }

// IsLevelDB reports whether err is a goleveldb error that callers compare with ==.
func IsLevelDB(err error) bool {
	switch err {
	case leveldb.ErrNotFound, leveldb.ErrClosed, leveldb.ErrReadOnly,
		leveldb.ErrSnapshotReleased, leveldb.ErrIterReleased:
		return true
	}
	return false
}

// MaxWatches is the maximum number of watches per connection.
const MaxWatches = 256

// TooManyWatches returns the error for a watch beyond MaxWatches, which matches kind.
func TooManyWatches(kind error) error {
	return problem.Mark(problem.TooManyWatches,
		fmt.Errorf("%w: a client can have %d watches on one connection", kind, MaxWatches))
}
