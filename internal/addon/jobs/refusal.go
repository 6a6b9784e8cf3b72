package jobs

import "context"

type refusalKey struct{}

// WithRefusal returns a context under which [Runner.Serve] starts no job. Each job fails with reason
// instead, so that its status explains why it does not run.
//
// A dial function that fails is no substitute. A job resolves its discovery sources before it dials,
// and those read files and query the network.
func WithRefusal(ctx context.Context, reason error) context.Context {
	return context.WithValue(ctx, refusalKey{}, reason)
}

// refusalOf returns the reason that was passed to WithRefusal, or nil.
func refusalOf(ctx context.Context) error {
	reason, _ := ctx.Value(refusalKey{}).(error)
	return reason
}
