package replica

import (
	"context"
	"fmt"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// An in-process caller waits for a leader until its context is done. A remote client can fail over
// to another node, and this node may be partitioned. So this node fails a client's request after
// about the duration of an election.

// clientRequest is the context of a remote client's request. It records when the request arrived.
type clientRequest struct {
	context.Context
	arrived time.Time
}

// ForClient marks ctx as the context of a remote client's request that arrives now.
func ForClient(ctx context.Context) context.Context {
	return &clientRequest{Context: ctx, arrived: time.Now()}
}

// IsForClient reports whether ctx belongs to a remote client's request.
func IsForClient(ctx context.Context) bool { return clientOf(ctx) != nil }

// ResetClientWait returns a context in which the client's request counts as arriving now. A long
// poll uses it, so that the time spent waiting for a change does not shorten the wait for a leader.
// Other contexts are returned unchanged.
func ResetClientWait(ctx context.Context) context.Context {
	if clientOf(ctx) == nil {
		return ctx
	}
	return ForClient(ctx)
}

type clientRequestKey struct{}

// Value returns c for clientRequestKey, so that clientOf also finds c in derived contexts.
func (c *clientRequest) Value(key any) any {
	if key == (clientRequestKey{}) {
		return c
	}
	return c.Context.Value(key)
}

// clientOf returns the client request that ctx belongs to, or nil for an in-process caller.
func clientOf(ctx context.Context) *clientRequest {
	c, _ := ctx.Value(clientRequestKey{}).(*clientRequest)
	return c
}

// errTryOtherNode ends a remote client's wait for a leader, so that the client fails over.
var errTryOtherNode = fmt.Errorf("%w here; another node may know one", errs.ErrNoLeader)

// PauseForLeader backs off after attempt number try (counted from 0) has failed to reach a leader.
// It returns early when changed is closed. A non-nil error is the reason not to retry.
func (r *Replica) PauseForLeader(ctx context.Context, try int, changed <-chan struct{}) error {
	if client := clientOf(ctx); client != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadlineCause(ctx, r.leaderWaitDeadline(client), errTryOtherNode)
		defer cancel()
	}
	return r.config.Retry.Pause(ctx, try, changed)
}

// leaderWaitDeadline returns until when a client's request may wait for a leader on this node. The
// wait lasts about one election. If no leader is known, it is counted from the loss of the last
// leader, so that later requests do not each wait for a full election. But each request waits at
// least briefly: otherwise clients would spin through all nodes during an election. The result is
// never later than failoverDeadline.
func (r *Replica) leaderWaitDeadline(client *clientRequest) time.Time {
	waitStart := client.arrived
	if r.raft.Leader() == "" {
		waitStart = r.raft.LastChange()
	}
	waitEnd := waitStart.Add(r.config.HeartbeatTimeout + r.config.ElectionTimeout)
	if atLeast := client.arrived.Add(5 * r.config.Retry.Wait); waitEnd.Before(atLeast) {
		waitEnd = atLeast
	}
	if failover := r.failoverDeadline(client); failover.Before(waitEnd) {
		return failover
	}
	return waitEnd
}

// failoverDeadline returns when half of a client request's timeout has passed. After that, the
// request stops waiting for a leader or for log entries, which another node may already have. A
// request without a deadline is assumed to have the default timeout.
func (r *Replica) failoverDeadline(client *clientRequest) time.Time {
	timeout := r.config.RequestTimeout
	if deadline, ok := client.Deadline(); ok {
		timeout = deadline.Sub(client.arrived)
	}
	return client.arrived.Add(timeout / 2)
}
