package syncutil

import (
	"context"
	"runtime"
	"sync"
)

// Coalescer shares one run of a function among many callers. Each caller gets the result of a run
// that started after its call. For example, one quorum round serves all reads that were waiting for
// it. It is safe for concurrent use.
type Coalescer[T any] struct {
	ctx   context.Context
	wg    *Group
	cause func(context.Context) error
	run   func(context.Context) (T, error)

	mu      sync.Mutex
	next    *call[T] // the run that new callers join; it has not started
	running bool     // work is running, or a caller holds a Claim
}

// call is one run of the function, and its result.
type call[T any] struct {
	done  chan struct{} // closed when value and err are set
	value T
	err   error
}

// NewCoalescer returns a Coalescer for run. run is called with ctx, the owner's context, on a
// goroutine of wg. cause returns the error for a caller whose own context is done.
func NewCoalescer[T any](ctx context.Context, wg *Group, cause func(context.Context) error, run func(context.Context) (T, error)) *Coalescer[T] {
	return &Coalescer[T]{ctx: ctx, wg: wg, cause: cause, run: run}
}

// Do joins the next run, and returns its result. Canceling ctx stops the wait, but not the run.
func (s *Coalescer[T]) Do(ctx context.Context) (T, error) { return s.DoWhile(ctx, nil) }

// DoWhile is like Do, but calls beforeWait on the caller's goroutine after it has joined the run.
// beforeWait may be nil.
func (s *Coalescer[T]) DoWhile(ctx context.Context, beforeWait func()) (T, error) {
	s.mu.Lock()
	c := s.next
	if c == nil {
		c = &call[T]{done: make(chan struct{})}
		s.next = c
	}
	wasIdle := !s.running
	s.running = true
	s.mu.Unlock()
	if wasIdle && !s.wg.Go(s.work) {
		s.work() // the owner has stopped, so the run's context is already canceled
	}
	if beforeWait != nil {
		beforeWait()
	}
	select {
	case <-c.done:
		return c.value, c.err
	case <-ctx.Done():
		var zero T
		return zero, s.cause(ctx)
	}
}

// Claim reserves the Coalescer if no run is in progress or pending, and reports whether it did. If
// so, the caller can do the work itself, which saves two goroutine switches. It must then call
// Release soon, because calls of Do wait until then.
func (s *Coalescer[T]) Claim() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	idle := !s.running
	s.running = true
	return idle
}

// Release undoes a successful Claim, and starts a run for the callers that have arrived since.
func (s *Coalescer[T]) Release() {
	s.mu.Lock()
	s.running = s.next != nil
	waiting := s.running
	s.mu.Unlock()
	if waiting && !s.wg.Go(s.work) {
		s.work() // the owner has stopped, and starts no more goroutines
	}
}

// work executes runs one after the other, as long as callers are waiting.
func (s *Coalescer[T]) work() {
	for {
		runtime.Gosched() // let the callers that have just got a result join the next run
		s.mu.Lock()
		c := s.next
		s.next = nil
		if c == nil {
			s.running = false
			s.mu.Unlock()
			return
		}
		s.mu.Unlock()
		c.value, c.err = s.run(s.ctx)
		close(c.done)
	}
}
