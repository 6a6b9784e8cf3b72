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

// RetryPolicy configures how attempts are repeated.
type RetryPolicy struct {
	Wait  time.Duration // before the first retry; doubles up to 16 times itself
	Count int           // of retries; 0: no limit
	// Polling is for callers that are not notified of a new leader. The wait then doubles only up
	// to 4 times itself.
	Polling bool
}

// ErrRetriesUsedUp is the reason to give up after RetryPolicy.Count retries.
var ErrRetriesUsedUp = errors.New("retries used up")

// Pause waits before a retry, of which the first is number 0. It returns early when the channel is
// closed. An error is the reason not to retry.
func (p RetryPolicy) Pause(ctx context.Context, number int, early <-chan struct{}) error {
	if p.Count > 0 && number >= p.Count {
		return ErrRetriesUsedUp
	}
	doublings := 4
	if p.Polling {
		doublings = 2
	}
	d := p.Wait << min(number, doublings)
	timer := time.NewTimer(d/2 + rand.N(d/2+1))
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-early:
		return nil
	case <-ctx.Done():
		return errs.ContextError(ctx)
	}
}

// GaveUp returns the error of an operation that is not retried: the reason, and the error of the
// last attempt, which may be nil. It is of none of the three kinds, since an earlier attempt may
// have had another outcome than the last one.
func GaveUp(reason, last error) error {
	if last == nil {
		return reason
	}
	return &gaveUp{reason, last}
}

type gaveUp struct{ reason, last error }

func (e *gaveUp) Error() string {
	return fmt.Sprintf("%v; last attempt: %s", e.reason, withoutKind(e.last))
}

func (e *gaveUp) Is(target error) bool {
	return !errs.IsKind(target) && target != leveldb.ErrNotFound && (errors.Is(e.reason, target) || errors.Is(e.last, target))
}

// As looks only at the reason, such as the cause of a canceled context. The last attempt's error may
// be a reply or a conflict, which is not the result of the operation.
func (e *gaveUp) As(target any) bool { return errors.As(errs.Foreign(e.reason), target) }

// withoutKind returns the text of an error without the kind at its beginning.
func withoutKind(err error) string {
	text := err.Error()
	for _, kind := range []error{errs.ErrNotApplied, errs.ErrUnknownOutcome} {
		text = strings.TrimPrefix(text, kind.Error()+": ")
	}
	return text
}

// BetterError returns which error of two attempts to report: the later one, unless it only means
// that a node could not be reached. Of a [NodeError], the latest one of each node is kept.
func BetterError(earlier, later error) error {
	if n, ok := later.(*NodeError); ok { //nolint:errorlint // a nested one belongs to another node's attempt
		before, _ := earlier.(nodeErrors) //nolint:errorlint // only BetterError makes them
		return before.with(n)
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

// nodeErrors has one error for each node, in the order of the first attempts.
type nodeErrors []*NodeError

// with returns a copy with the error of a later attempt.
func (es nodeErrors) with(e *NodeError) nodeErrors {
	es = slices.Clone(es)
	for i, before := range es {
		if before.Node == e.Node {
			es[i] = &NodeError{e.Node, BetterError(before.Err, e.Err)}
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

// Unwrap leaves out nodes that could not be reached, if another one could.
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

// Useless reports whether an attempt certainly had no effect, and another one at any node would end
// alike.
func Useless(err error) bool {
	return errors.Is(err, errs.ErrDenied) || errors.Is(err, errs.ErrOtherCluster)
}
