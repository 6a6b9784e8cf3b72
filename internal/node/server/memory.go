package server

import (
	"context"

	"github.com/skiffdb/skiff/internal/base/budget"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/protocol"
)

// memory limits the memory that client requests use on a node. Requests and replies have separate
// budgets, which are acquired in that order. A request that holds both waits only for the client to
// read the reply, so requests cannot deadlock. Requests from other nodes have their own budget in
// package rpc, and never wait for clients.
type memory struct {
	requests, replies *budget.Memory
	// reads and scans limit how many replies are built concurrently, since a reply's size is
	// unknown until then. Scans can be slow after many deletions, so reads have a separate limit.
	reads, scans *budget.Pool
	// watches limits the open watches, in units of watchUnitBytes.
	watches *budget.Pool
}

// The number of replies that may be built concurrently, in total and per connection. Each may need
// three times the size of the largest value.
const (
	maxBuilding        = 16
	maxBuildingPerConn = 8
)

// requestOverhead is an upper bound for the size of a request or reply, excluding its batch or
// value.
const requestOverhead = 1 << 20

// Watches are charged to ClientMemory in units of watchUnitBytes. A watch costs one unit, plus one
// for each full unit of keys in its ranges. As with requests, its actual memory use is three times
// the charge.
const (
	watchUnitBytes = 4 << 10
	maxWatchUnits  = 4 * protocol.MaxWatches // per connection
)

// newMemory returns a budget of the given number of bytes. The largest batch and the largest reply
// always fit.
func newMemory(bytes, largestBatch, largestReply int64) *memory {
	return &memory{
		requests: budget.NewMemory(bytes/2, largestBatch+requestOverhead),
		replies:  budget.NewMemory(bytes/2, largestReply+requestOverhead),
		reads:    budget.NewPool(maxBuilding, maxBuildingPerConn),
		scans:    budget.NewPool(maxBuilding, maxBuildingPerConn),
		watches:  budget.NewPool(max(bytes/watchUnitBytes, 2*maxWatchUnits), maxWatchUnits),
	}
}

// Shared is a budget for the clients of several nodes. One node can use at most half of it.
type Shared struct{ all *memory }

// NewShared returns a shared budget of the given number of bytes.
func NewShared(bytes int64) *Shared {
	return &Shared{newMemory(bytes, 0 /* largestBatch */, 0 /* largestReply */)}
}

// half returns one node's part of the shared budget, which is limited to half of each pool.
func (s *Shared) half(largestBatch, largestReply int64) *memory {
	return &memory{
		requests: s.all.requests.Half(largestBatch + requestOverhead),
		replies:  s.all.replies.Half(largestReply + requestOverhead),
		reads:    s.all.reads.Half(maxBuildingPerConn / 2),
		scans:    s.all.scans.Half(maxBuildingPerConn / 2),
		watches:  s.all.watches.Half(maxWatchUnits),
	}
}

// usage returns how many bytes requests and replies use.
func (m *memory) usage() int64 { return m.requests.Usage() + m.replies.Usage() }

// quota is one connection's share of a memory budget. It is safe for concurrent use.
type quota struct {
	requests *budget.MemoryShare // for wire.Config.Budget
	watches  *budget.Share       // in units of watchUnitBytes

	replies      *budget.MemoryShare
	reads, scans *budget.Share
}

// newQuota returns the quota of a new connection.
func (m *memory) newQuota() *quota {
	return &quota{
		requests: m.requests.NewShare(),
		watches:  m.watches.NewShare(),
		replies:  m.replies.NewShare(),
		reads:    m.reads.NewShare(),
		scans:    m.scans.NewShare(),
	}
}

// smallReply is the size in bytes up to which a reply counts as part of its request.
const smallReply = 4 << 10

// read calls fn, and returns its reply once the reply fits into the budget. The reply is charged
// until sent is called.
//
// fn must have no side effects. If the reply does not fit, read drops it, waits for memory and
// calls fn again, so that waiting requests hold no values.
func (q *quota) read(ctx context.Context, fn func() ([]byte, error)) ([]byte, error) {
	return q.buildWithinBudget(ctx, q.reads, fn)
}

// scan is like read for a reply that can be slow to build.
func (q *quota) scan(ctx context.Context, fn func() ([]byte, error)) ([]byte, error) {
	return q.buildWithinBudget(ctx, q.scans, fn)
}

// sent releases the charge for a reply of n bytes that read or scan has returned. Replies up to
// smallReply were never charged.
func (q *quota) sent(n int) {
	if n > smallReply {
		q.replies.Release(n)
	}
}

// buildWithinBudget calls fn to build a reply, and charges the reply to the budget. If it does not
// fit, buildWithinBudget drops it, waits to reserve that many bytes, and calls fn again. building
// limits the concurrent calls of fn.
func (q *quota) buildWithinBudget(
	ctx context.Context, building *budget.Share, fn func() ([]byte, error),
) ([]byte, error) {
	for reserved := 0; ; {
		reply, fits, err := q.tryBuild(ctx, building, reserved, fn)
		if reserved > 0 && (err != nil || len(reply) != reserved) {
			q.replies.Release(reserved) // the reply's size has changed
		}
		if err != nil || fits {
			return reply, err
		}

		reserved = len(reply)
		reply = nil //nolint:ineffassign,wastedassign // free the memory while waiting
		if err := q.replies.Acquire(ctx, reserved); err != nil {
			return nil, errs.ContextError(ctx)
		}
	}
}

// tryBuild builds a reply, and reports whether it fits into the budget. If it fits and exceeds
// smallReply, it stays charged until sent is called. reserved is the number of bytes that the
// caller has already acquired.
func (q *quota) tryBuild(
	ctx context.Context, building *budget.Share, reserved int, fn func() ([]byte, error),
) (reply []byte, fits bool, err error) {
	if err := building.Acquire(ctx, 1); err != nil {
		return nil, false, errs.ContextError(ctx)
	}
	defer building.Release(1)

	if reply, err = fn(); err != nil {
		return nil, false, err
	}

	n := len(reply)
	needsNoCharge := n <= smallReply || n == reserved
	return reply, needsNoCharge || q.replies.TryAcquire(n), nil
}
