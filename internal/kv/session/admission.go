package session

import (
	"context"
	"fmt"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/limiter"
)

// overloadError explains why a write was never sent. It formats its text only on demand, since most
// calls fail with it while CPU time is short.
type overloadError struct{ cause error }

func (e overloadError) Unwrap() error { return e.cause }

func (e overloadError) Error() string {
	return e.cause.Error() + ": the cluster is overloaded: writes arrive faster than it commits them; retry with a backoff"
}

// errRefused is the timeout that the write would have met, without the wait.
var errRefused = errs.WithCause(errs.ErrNotApplied,
	overloadError{fmt.Errorf("the write would time out (%w)", context.DeadlineExceeded)})

// Callers that retry without a backoff would spin on refusals, and starve the admitted writes. So
// refusals have a rate limit, beyond which callers wait like the others.
const (
	refusalInterval = 10 * time.Microsecond  // per processor; several times the cost of a refused call
	refusalBurst    = 100 * time.Millisecond // the arrivals during a pause of the process
)

// floodLasts bridges the moments of an overload in which few callers wait, because many have just returned.
const floodLasts = 5 * time.Second

// admission enforces the queue's [limiter.Bound] on a writer's callers. It takes no lock, because the
// goroutines that send would have to queue for it behind all the excess callers.
type admission struct {
	callers     atomic.Int64                  // that were admitted, and have not returned
	bound       atomic.Pointer[limiter.Bound] // nil if there is none
	nextRefusal atomic.Int64                  // when the next is due at the highest rate, since created
	floodEnds   atomic.Int64                  // since created; see Writer.Flooded
	created     time.Time
	interval    time.Duration // between refusals at the highest rate
}

func (a *admission) init() {
	a.created, a.interval = time.Now(), refusalInterval/time.Duration(runtime.GOMAXPROCS(0))
}

// enter reports whether a write that arrives now may wait. If so, its caller must call exit. deadline
// is zero if the caller has none.
func (a *admission) enter(now, deadline time.Time) bool {
	callers, b := a.callers.Add(1), a.bound.Load()
	if callers > limiter.MinBound {
		a.floodEnds.Store(int64(now.Sub(a.created) + floodLasts))
	}

	switch {
	case b == nil, callers <= int64(b.Requests), now.After(b.Expires):
	case deadline.IsZero(), deadline.Sub(now) > b.Timeout:
	case a.mayRefuse(now):
		a.exit()
		return false
	}
	return true
}

func (a *admission) exit() { a.callers.Add(-1) }

func (a *admission) flooded() bool { return int64(time.Since(a.created)) < a.floodEnds.Load() }

// mayRefuse applies the rate limit, by the generic cell rate algorithm.
func (a *admission) mayRefuse(at time.Time) bool {
	for now := int64(at.Sub(a.created)); ; {
		next := a.nextRefusal.Load()
		if next > now+int64(refusalBurst) {
			return false
		}
		if a.nextRefusal.CompareAndSwap(next, max(next, now)+int64(a.interval)) {
			return true
		}
	}
}
