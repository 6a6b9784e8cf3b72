package errs

import (
	"context"
	"errors"
	"fmt"
	"reflect"

	"github.com/syndtr/goleveldb/leveldb"
)

// IsKind reports whether err is itself one of the four kinds of write errors, or implies
// ErrRejected. The kinds are ErrNotApplied, ErrUnknownOutcome, ErrNotEverywhere and ErrRejected.
func IsKind(err error) bool {
	return err == ErrNotApplied || err == ErrUnknownOutcome || err == ErrNotEverywhere || errors.Is(err, ErrRejected)
}

// hasKind reports whether err matches one of the four kinds of write errors.
func hasKind(err error) bool {
	return errors.Is(err, ErrNotApplied) || errors.Is(err, ErrUnknownOutcome) ||
		errors.Is(err, ErrNotEverywhere) || errors.Is(err, ErrRejected)
}

// WithCause returns an error that matches both kind and cause. If kind is ErrNotApplied or
// ErrUnknownOutcome, cause may be the error of a single attempt or of another write, so the cause's
// own kind is hidden.
func WithCause(kind, cause error) error {
	switch {
	case cause == nil:
		return kind
	case kind == ErrNotApplied, kind == ErrUnknownOutcome:
		return &writeError{kind: kind, cause: cause}
	}
	return fmt.Errorf("%w: %w", kind, cause)
}

// WithToken returns an error of the kind ErrUnknownOutcome or ErrNotEverywhere, that carries the
// write's retry token, with which the caller can resolve the outcome later.
func WithToken(kind, cause error, token string) error { return &writeError{kind, cause, token} }

// TokenOf returns the retry token that err carries, or "".
func TokenOf(err error) string {
	if e, ok := errors.AsType[*writeError](err); ok {
		return e.token
	}
	return ""
}

// writeError is the error of a write: its kind and its cause.
type writeError struct {
	kind  error
	cause error
	token string // only with ErrUnknownOutcome and ErrNotEverywhere
}

func (e *writeError) Error() string { return fmt.Sprintf("%v: %v", e.kind, e.cause) }

// Is matches the write's kind, such as ErrNotApplied, and anything in the cause except the cause's
// own kind, which the wrapper foreign hides.
func (e *writeError) Is(target error) bool {
	return errors.Is(e.kind, target) || (&foreign{e.cause}).Is(target)
}

// As searches the cause, without the errors that the wrapper foreign hides.
func (e *writeError) As(target any) bool { return (&foreign{e.cause}).As(target) }

// Foreign wraps the error of another operation. The result has the same text, but matches none of
// the four kinds, because they do not describe this operation's outcome. It has no Unwrap method,
// so only errors.Is and errors.As can look inside.
func Foreign(err error) error { return &foreign{err} }

// foreign wraps the error of another operation. It hides that error's kind of write error, such as
// ErrNotApplied, from errors.Is.
type foreign struct{ err error }

func (e *foreign) Error() string        { return e.err.Error() }
func (e *foreign) Is(target error) bool { return !IsKind(target) && errors.Is(e.err, target) }

// Reply is an error that a peer has sent as the result of a request.
type Reply interface {
	error
	IsReply()
}

// As is like errors.As on the wrapped error, but hides any [Reply], and any error that carries the
// outcome of a write, such as an error with a token.
func (e *foreign) As(target any) bool {
	wanted := reflect.TypeOf(target).Elem()
	if wanted.Implements(reflect.TypeFor[Reply]()) {
		return false
	}
	found := reflect.New(wanted)
	if !errors.As(e.err, found.Interface()) {
		return false
	}
	if err, ok := found.Elem().Interface().(error); ok && hasKind(err) {
		return false
	}
	reflect.ValueOf(target).Elem().Set(found.Elem())
	return true
}

// ContextError returns the cancellation cause of ctx, or ctx.Err() if there is no separate cause.
// It wraps the cause so that it cannot be mistaken for the operation's own result.
func ContextError(ctx context.Context) error {
	if cause := context.Cause(ctx); cause != ctx.Err() {
		return &contextCause{foreign{cause}}
	}
	return ctx.Err()
}

// contextCause wraps a context's cancellation cause. Callers can use any error as a cause, so the
// cause must not be mistaken for a node's reply or for a connection error.
type contextCause struct{ foreign }

// Is looks inside the cause, but never matches a kind of write error, a sentinel from NewControl,
// or leveldb.ErrNotFound.
func (e *contextCause) Is(target error) bool {
	if other, ok := target.(*contextCause); ok {
		return errors.Is(e.err, other.err)
	}
	if _, ok := target.(*control); ok || target == leveldb.ErrNotFound {
		return false
	}
	return e.foreign.Is(target)
}

// MatchContext lets the caller of a public method test its error against either ctx.Err() or the
// context's cause. ctx is the caller's own context, and may be nil. If err matches either
// context.Cause(ctx) or ctx.Err(), the result matches both. The text is unchanged.
//
// [ContextError] cannot do this, because it also sees derived contexts, whose cancellation implies
// nothing about the caller's context.
func MatchContext(ctx context.Context, err error) error {
	if err == nil || ctx == nil || ctx.Err() == nil || context.Cause(ctx) == ctx.Err() {
		return err
	}
	cause := ContextError(ctx)
	hasCause := errors.Is(err, cause) || errors.Is(err, context.Cause(ctx))
	hasErr := errors.Is(err, ctx.Err())
	switch {
	case hasCause && !hasErr:
		return &alsoMatches{err, ctx.Err()}
	case hasErr && !hasCause:
		return &alsoMatches{err, cause}
	}
	return err
}

// alsoMatches has the text of err, and matches both err and also.
type alsoMatches struct{ err, also error }

func (e *alsoMatches) Error() string   { return e.err.Error() }
func (e *alsoMatches) Unwrap() []error { return []error{e.err, e.also} }

// ContextCause returns the cancellation cause of a caller's context, wrapped so that it also
// matches ctx.Err(). It returns nil if ctx is not done.
func ContextCause(ctx context.Context) error { return MatchContext(ctx, context.Cause(ctx)) }
