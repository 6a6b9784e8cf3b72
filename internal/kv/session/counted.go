package session

import (
	"context"

	"github.com/skiffdb/skiff/internal/base/problem"
)

// A node counts the failed writes of its clients for its metrics. It cannot recognize a retry, which
// may have new sequence numbers, or go to another node. So a node marks the error that it has counted,
// and the client's later attempts for the same writes say so.

type countedKey struct{}

// IsCounted reports whether a node has counted a failure of the writes that [Config.Send] is called
// for. ctx is the context of that call.
func IsCounted(ctx context.Context) bool { return ctx.Value(countedKey{}) != nil }

// withCounted returns a context for which IsCounted is true.
func withCounted(ctx context.Context) context.Context {
	return context.WithValue(ctx, countedKey{}, true)
}

// noteFailure records whether a node has counted a group's failed attempt. Only the group's goroutine
// calls it.
func (g *group) noteFailure(err error) {
	if !IsCounted(g.ctx) && problem.Has(err, problem.Counted) {
		g.ctx = withCounted(g.ctx)
	}
}
