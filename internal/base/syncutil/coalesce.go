package syncutil

import (
	"context"
	"sync"
	"time"

	"github.com/skiffdb/skiff/internal/base/sched"
)

// Runs of an overlapping Coalescer overlap once even the fastest take longRun. A caller then waits
// for at most 1/runsPerRun of a run before its own starts, instead of a whole run.
const (
	longRun    = 750 * time.Microsecond
	runsPerRun = 8
	maxRuns    = 2 * runsPerRun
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
	running int      // goroutines in work, and callers that hold a Claim

	overlapping bool          // see Overlapping
	fastest     time.Duration // estimate of the shortest run, see nextFastest; 0 unless overlapping
	lastStart   time.Time     // of a run
}

// call is one run of the function, and its result.
type call[T any] struct {
	done  chan struct{} // closed when value and err are set
	value T
	err   error

	scheduled bool // a timer will call overtake; guarded by the Coalescer's lock
}

// NewCoalescer returns a Coalescer for run. run is called with ctx, the owner's context, on a
// goroutine of wg. cause returns the error for a caller whose own context is done.
func NewCoalescer[T any](
	ctx context.Context, wg *Group, cause func(context.Context) error, run func(context.Context) (T, error),
) *Coalescer[T] {
	return &Coalescer[T]{ctx: ctx, wg: wg, cause: cause, run: run}
}

// Overlapping lets runs overlap if they take long, as requests to a distant member do. It must be
// called before any other method, and returns s.
func (s *Coalescer[T]) Overlapping() *Coalescer[T] {
	s.overlapping = true
	return s
}

// overtake starts a run for c beside those in progress, unless one of them has ended and taken c.
func (s *Coalescer[T]) overtake(c *call[T]) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c.scheduled = false
	if s.next == c && s.running < maxRuns && s.wg.Go(s.work) {
		s.running++
	}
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
		if s.running > 0 && s.fastest >= longRun {
			c.scheduled = true
			time.AfterFunc(s.fastest/runsPerRun-time.Since(s.lastStart), func() { s.overtake(c) })
		}
	}
	wasIdle := s.running == 0
	s.running = max(s.running, 1)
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
// Release soon, because calls of Do wait until then. Claim always fails while runs are long.
func (s *Coalescer[T]) Claim() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running > 0 || s.fastest >= longRun { // long runs must be timed
		return false
	}
	s.running = 1
	return true
}

// Release undoes a successful Claim, and starts a run for the callers that have arrived since.
func (s *Coalescer[T]) Release() {
	s.mu.Lock()
	waiting := s.next != nil
	if !waiting {
		s.running--
	}
	s.mu.Unlock()
	if waiting && !s.wg.Go(s.work) {
		s.work() // the owner has stopped, and starts no more goroutines
	}
}

// work executes runs one after the other, as long as callers are waiting.
func (s *Coalescer[T]) work() {
	var took time.Duration
	for {
		sched.Yield() // let the callers that have just got a result join the next run
		c, start := s.take(took)
		if c == nil {
			return
		}

		c.value, c.err = s.run(s.ctx)
		took = 0
		if s.overlapping && c.err == nil {
			took = max(time.Since(start), 1)
		}
		close(c.done)
	}
}

// take closes the next run to further callers, and returns it. If it returns nil, work must exit.
// took is the duration of this goroutine's previous run, or 0 if that does not count.
func (s *Coalescer[T]) take(took time.Duration) (c *call[T], start time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if took > 0 {
		s.fastest = nextFastest(s.fastest, took)
	}

	// While others are in progress, a scheduled run waits for its timer. That spaces runs evenly.
	if s.next == nil || s.next.scheduled && s.running > 1 {
		s.running--
		return nil, start
	}
	c, s.next, s.lastStart = s.next, nil, time.Now()
	return c, s.lastStart
}

// nextFastest returns the new estimate of the shortest run, after a run that took this long. One
// fast run lowers the estimate at once. A slow run raises it only by a step, because the cause may
// be a pause of the process, and not the network.
//
// Below longRun, the step is a quarter of the estimate, plus longRun/16 to get away from zero. From
// zero, n steps reach (1.25^n - 1) * longRun/4, which exceeds longRun at n = 8. So it takes eight
// slow runs in a row to start overlapping, or six after a run of 100 µs.
//
// From longRun on, runs overlap already, and the estimate only spaces them. It may then quadruple,
// which reaches a round trip of 100 ms in four more runs. One outlier therefore widens the spacing
// to at most 4/runsPerRun of a normal run.
func nextFastest(estimate, took time.Duration) time.Duration {
	if estimate < longRun {
		return min(took, estimate+estimate/4+longRun/16)
	}
	return min(took, 4*estimate)
}
