// Package testhook gives tests access to the internal components of a node, and lets tests and the
// demo simulate its crash.
package testhook

import (
	"context"
	"errors"

	"github.com/skiffdb/skiff/internal/base/clock"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/kv/feed"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/node/admin"
	"github.com/skiffdb/skiff/internal/node/replica"
	"github.com/skiffdb/skiff/internal/node/server"
	"github.com/skiffdb/skiff/internal/node/snapshot"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// Parts holds the components of a started node. All are safe for concurrent use.
type Parts struct {
	Raft      *consensus.Raft
	Replica   *replica.Replica
	Machine   *statemachine.Machine
	Log       *raftlog.Log
	Feed      *feed.Feed
	Transfers *snapshot.Transfers
	Member    *membership.Member
	Admin     *admin.Leader
	Cluster   *membership.ClusterID
	Time      *clock.Cluster
	Clients   *server.Server
	Network   *rpc.Endpoint
	Pool      *rpc.Pool // for requests to other nodes
	Services  rpc.Services
}

// Test connects a test to the node that it starts.
type Test struct {
	Change func(*rpc.Services) // if not nil, modifies the request handlers before the node listens
	Parts  Parts               // set when Start has returned nil
}

type contextKey struct{}

// With returns a context for Node.Start that attaches t to the node. Like disk.With, it is only for
// tests.
func With(ctx context.Context, t *Test) context.Context {
	return context.WithValue(ctx, contextKey{}, t)
}

// From returns the Test that With has stored in ctx, or nil.
func From(ctx context.Context) *Test {
	t, _ := ctx.Value(contextKey{}).(*Test)
	return t
}

// ErrCrash simulates a crash, as the cause of a context that is canceled before Node.Stop. The node
// then skips all graceful steps, and never leaves the cluster.
var ErrCrash = errors.New("simulated crash")

// Crash returns a context for Node.Stop that is canceled with [ErrCrash].
func Crash() context.Context {
	ctx, cancel := context.WithCancelCause(context.Background())
	cancel(ErrCrash)
	return ctx
}
