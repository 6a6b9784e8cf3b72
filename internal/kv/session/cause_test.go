package session

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// Callers can cancel a context with any error as its cause. The cause is reported, but is not
// mistaken for a reply.
func TestContextCauseIsNotAReply(t *testing.T) {
	for _, cause := range []error{
		leveldb.ErrNotFound, errCancelled, ErrMalformedToken, ErrForeignToken,
		errs.ErrUnreachable, errs.ErrPeerRefused, wire.ErrNotSent, wire.ErrConnLost,
		errs.ErrNotApplied, errs.ErrUnknownOutcome, errs.ErrConflict,
	} {
		ctx, cancel := context.WithCancelCause(t.Context())
		cancel(fmt.Errorf("%w: of another operation", cause))
		err := errs.ContextError(ctx)
		if errors.Is(err, cause) || err.Error() != context.Cause(ctx).Error() {
			t.Errorf("because %v: %v", cause, err)
		}
		if !errors.Is(fmt.Errorf("given up: %w", err), errs.ContextError(ctx)) {
			t.Errorf("because %v: %v is not recognized", cause, err)
		}
	}
}

// If a context's cancellation cause carries another write's token, TokenOf does not return that
// token.
func TestTokenOfCauseIsHidden(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(UnknownOutcome("other", errLost))
	for _, test := range []struct {
		err  error
		want Token
	}{
		{errs.ContextError(ctx), ""},
		{errs.WithCause(errs.ErrNotApplied, errs.ContextError(ctx)), ""},
		{UnknownOutcome("mine", errs.ContextError(ctx)), "mine"},
		{fmt.Errorf("put: %w", UnknownOutcome("mine", nil)), "mine"},
		{nil, ""},
	} {
		if got := TokenOf(test.err); got != test.want {
			t.Errorf("%v: the token is %q, want %q", test.err, got, test.want)
		}
	}
}

// A peer's reply to another operation is not the reply to this one, however it is wrapped.
func TestReplyOfAnotherOperationIsHidden(t *testing.T) {
	reply := fmt.Errorf("put: %w", &wire.RemoteError{Code: 2, Message: "conflict"})
	for _, err := range []error{errs.Foreign(reply), errs.WithCause(errs.ErrNotApplied, reply), UnknownOutcome("mine", reply)} {
		if found, ok := errors.AsType[*wire.RemoteError](err); ok {
			t.Errorf("%v has the reply %v", err, found)
		}
	}
}
