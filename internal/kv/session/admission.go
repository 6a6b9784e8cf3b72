package session

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/limiter"
)

// errRefused is the timeout that the write would have met, without the wait.
var errRefused = errs.WithCause(errs.ErrNotApplied, fmt.Errorf("the write would time out (%w): %s", context.DeadlineExceeded, overloaded))

// admission enforces the queue's [limiter.Queue.Bound] on a writer's callers. It takes no lock,
// because the goroutines that send would have to queue for it behind all the excess callers.
type admission struct {
	callers                atomic.Int64 // that were admitted, and have not returned
	maxCallers, maxTimeout atomic.Int64 // the latest bound
	refused, refusedBytes  atomic.Int64 // since the last update
	refusedTimeout         atomic.Int64 // of the latest of them
}

// enter reports whether a write may wait. If so, its caller must call exit.
func (a *admission) enter(p *pendingWrite) bool {
	if a.callers.Add(1) <= a.maxCallers.Load() || !p.expiresWithin(time.Duration(a.maxTimeout.Load())) {
		return true
	}
	a.exit()
	a.refusedTimeout.Store(int64(p.deadline.Sub(p.request.QueuedAt)))
	a.refusedBytes.Add(int64(len(p.encoded)))
	a.refused.Add(1)
	return false
}

func (a *admission) exit() { a.callers.Add(-1) }

// update reports the refusals to the queue, and takes over its bound. The caller holds the queue's
// lock.
func (a *admission) update(q *limiter.Queue[*pendingWrite]) {
	if a.refused.Load() > 0 {
		q.Refused(int(a.refused.Swap(0)), a.refusedBytes.Swap(0), time.Duration(a.refusedTimeout.Load()))
	}
	requests, timeout := q.Bound()
	a.maxCallers.Store(int64(requests))
	a.maxTimeout.Store(int64(timeout))
}
