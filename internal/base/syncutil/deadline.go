package syncutil

import (
	"context"
	"sync/atomic"
	"time"
)

// Deadlines hands out contexts with a timeout, and shares each context among calls that start at
// about the same time. It is safe for concurrent use.
type Deadlines struct {
	timeout time.Duration
	created time.Time
	current atomic.Pointer[sharedDeadline]
}

// sharedDeadline is the context for all calls that start before renewal.
type sharedDeadline struct {
	ctx     context.Context
	cancel  context.CancelFunc // never called: ctx is shared, and expires by its timer
	renewal time.Time
}

// shareFraction sets the granularity: one context is handed out for 1/64 of the timeout. A call may
// get that much more than the timeout, but never less.
const shareFraction = 64

// NewDeadlines returns a source of contexts with a timeout.
func NewDeadlines(timeout time.Duration) *Deadlines {
	return &Deadlines{timeout: timeout, created: time.Now()}
}

// Context returns a context that expires after the timeout, or slightly later.
func (s *Deadlines) Context() context.Context {
	now := s.created.Add(time.Since(s.created)) // time.Now reads two clocks, and takes several times as long
	if c := s.current.Load(); c != nil && now.Before(c.renewal) {
		return c.ctx
	}
	renewal := now.Add(s.timeout / shareFraction)
	ctx, cancel := context.WithDeadline(context.Background(), renewal.Add(s.timeout))
	s.current.Store(&sharedDeadline{ctx, cancel, renewal})
	return ctx
}
