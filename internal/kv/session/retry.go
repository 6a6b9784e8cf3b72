package session

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// RetryPolicy configures retries with exponential backoff and jitter.
type RetryPolicy struct {
	Wait  time.Duration // backoff before the first retry; doubles up to 16*Wait
	Count int           // maximum number of retries; 0 means no limit
	// Polling limits the backoff to 4*Wait. It is for callers that are not notified of a new
	// leader.
	Polling bool
	// Eager skips the first backoff. It is for callers whose retry usually goes to another node.
	Eager bool
}

// ErrRetriesUsedUp is the reason to give up after RetryPolicy.Count retries.
var ErrRetriesUsedUp = errors.New("retries used up")

// Pause sleeps before a retry, for between half and all of the backoff. retry counts from 0.
// Closing wake, which may be nil, cuts the sleep short. A non-nil error is the reason not to retry:
// ErrRetriesUsedUp, or the context's error.
func (p RetryPolicy) Pause(ctx context.Context, retry int, wake <-chan struct{}) error {
	if p.Count > 0 && retry >= p.Count {
		return ErrRetriesUsedUp
	}
	maxDoublings := 4
	if p.Polling {
		maxDoublings = 2
	}
	backoff := p.Wait << min(retry, maxDoublings)
	if p.Eager && retry == 0 {
		backoff = 0
	}
	timer := time.NewTimer(backoff/2 + rand.N(backoff/2+1))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-wake:
	case <-ctx.Done():
	}
	if ctx.Err() != nil { // takes precedence if several cases were ready
		return errs.ContextError(ctx)
	}
	return nil
}

// GaveUp returns the error of an operation that is not retried any more. It combines the reason for
// giving up with the last attempt's error, which may be nil. The combined error matches none of the
// errors that state a write's outcome, such as ErrNotApplied, because an earlier attempt may have
// had a different outcome.
func GaveUp(reason, last error) error {
	if last == nil {
		return reason
	}
	return &gaveUp{reason: reason, last: last}
}

// gaveUp is the error that GaveUp returns.
type gaveUp struct{ reason, last error }

func (e *gaveUp) Error() string {
	return fmt.Sprintf("%v; last attempt: %s", e.reason, withoutKind(e.last))
}

// Is matches both wrapped errors. The exceptions are ErrNotFound and the errors that state a
// write's outcome, such as ErrNotApplied. The caller would take those for the result of the whole
// operation.
func (e *gaveUp) Is(target error) bool {
	if errs.IsKind(target) || target == leveldb.ErrNotFound {
		return false
	}
	return errors.Is(e.reason, target) || errors.Is(e.last, target)
}

// As looks only at the reason, such as the cause of a canceled context. The last attempt's error may
// be a reply or a conflict, which is not the result of the operation.
func (e *gaveUp) As(target any) bool { return errors.As(errs.Foreign(e.reason), target) }

// withoutKind returns the text of err without a leading "not applied" or "outcome unknown".
func withoutKind(err error) string {
	text := err.Error()
	for _, kind := range []error{errs.ErrNotApplied, errs.ErrUnknownOutcome} {
		text = strings.TrimPrefix(text, kind.Error()+": ")
	}
	return text
}

// BetterError chooses which of two attempts' errors to report. It prefers the later error, unless
// only the later error is ErrUnreachable. If later is a [NodeError], the result holds one error per
// node, each chosen by the same rule.
func BetterError(earlier, later error) error {
	if nodeErr, ok := later.(*NodeError); ok { //nolint:errorlint // a nested one belongs to another node's attempt
		perNode, _ := earlier.(nodeErrors) //nolint:errorlint // only BetterError creates this type
		return perNode.with(nodeErr)
	}
	if earlier != nil && errors.Is(later, errs.ErrUnreachable) && !errors.Is(earlier, errs.ErrUnreachable) {
		return earlier
	}
	return later
}

// NodeError is the error of an attempt at one node, after which another node is tried.
type NodeError struct {
	Node string
	Err  error
}

// Unwrap returns the node's error.
func (e *NodeError) Unwrap() error { return e.Err }

func (e *NodeError) Error() string {
	text := withoutKind(e.Err)
	if strings.Contains(text, e.Node) {
		return text
	}
	return e.Node + ": " + text
}

// nodeErrors holds one error per node, in the order in which the nodes were first tried.
type nodeErrors []*NodeError

// with returns a copy of es that includes e, the error of a later attempt. If es already has an
// error for that node, [BetterError] chooses between the two.
func (es nodeErrors) with(e *NodeError) nodeErrors {
	es = slices.Clone(es)
	for i, before := range es {
		if before.Node == e.Node {
			es[i] = &NodeError{Node: e.Node, Err: BetterError(before.Err, e.Err)}
			return es
		}
	}
	return append(es, e)
}

func (es nodeErrors) Error() string {
	texts := make([]string, len(es))
	for i, e := range es {
		texts[i] = e.Error()
	}
	return strings.Join(texts, "; ")
}

// Unwrap omits the errors of unreachable nodes, unless all nodes were unreachable.
func (es nodeErrors) Unwrap() []error {
	var all, reached []error
	for _, e := range es {
		all = append(all, e)
		if !errors.Is(e, errs.ErrUnreachable) {
			reached = append(reached, e)
		}
	}
	if len(reached) > 0 {
		return reached
	}
	return all
}

// IsPermanent reports whether an attempt certainly had no effect, and a retry would fail in the
// same way at any node.
func IsPermanent(err error) bool {
	return errors.Is(err, errs.ErrDenied) || errors.Is(err, errs.ErrOtherCluster)
}
