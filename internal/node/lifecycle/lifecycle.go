// Package lifecycle tracks a node's phase, and the operations in flight for which Stop waits.
package lifecycle

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// Life tracks a node's lifecycle: its phase, its fatal error if there is one, and the operations
// and goroutines that Stop must wait for. It is safe for concurrent use.
type Life struct {
	Context context.Context         // canceled when the node stops or fails, with the reason as its cause
	End     context.CancelCauseFunc // cancels Context
	Tasks   syncutil.Group          // the node's goroutines, which exit when Context is done

	operations sync.WaitGroup // see Begin

	mu      sync.RWMutex // guards phase and started
	phase   Phase
	started time.Time

	closingStep atomic.Pointer[string] // description of the step that Stop is waiting for
	closed      chan struct{}          // closed when the node has stopped
	result      error                  // result of Stop; set before closed is closed

	failure  atomic.Pointer[error] // the fatal error, or nil
	failed   chan struct{}         // closed when the failure is reported
	failOnce sync.Once
	report   func(failure error)       // called once, when the node fails
	classify func(failure error) error // converts the failure into the error that operations return
}

// Phase is a stage of a node's lifecycle. A node never returns to an earlier phase.
type Phase int

// The phases.
const (
	Created Phase = iota
	Starting
	Running     // Start has succeeded
	HandingOver // Stop was called; the node still serves requests
	Stopping    // new operations are refused; the components are being closed
	Stopped
)

// New returns a lifecycle in the phase Created. If the node fails, report is called once, and
// classify converts the failure into the error that operations return.
func New(report func(failure error), classify func(failure error) error) *Life {
	l := &Life{closed: make(chan struct{}), failed: make(chan struct{}), report: report, classify: classify}
	l.Context, l.End = context.WithCancelCause(context.Background())
	l.SetClosing("operations in flight")
	return l
}

// Change moves the node from one phase to another. It does nothing and returns false if the node is
// not in the phase from.
func (l *Life) Change(from, to Phase) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.phase != from {
		return false
	}
	l.phase = to
	return true
}

// Run moves the node to the phase Running, in which it accepts operations, and returns. It calls
// announce before the first operation can start.
func (l *Life) Run(announce func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.phase = Running
	l.started = time.Now()
	announce()
}

// IsRunning reports whether the node has started, and Stop has not been called.
func (l *Life) IsRunning() bool {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.phase == Running
}

// Uptime returns the time since Run, 0 before it.
func (l *Life) Uptime() time.Duration {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if l.started.IsZero() {
		return 0
	}
	return time.Since(l.started)
}

// BeginStop moves a running node to HandingOver, and a node that was never started to Stopping. It
// returns the previous phase. Only one caller gets Created or Running; that caller must stop the
// node and call Close.
func (l *Life) BeginStop() (before Phase) {
	l.mu.Lock()
	defer l.mu.Unlock()
	before = l.phase
	switch before {
	case Created:
		l.phase = Stopping
	case Running:
		l.phase = HandingOver
	}
	return before
}

// SetClosing records a description of the step that Stop is waiting for.
func (l *Life) SetClosing(what string) { l.closingStep.Store(&what) }

// Closing returns the description from the last call of SetClosing.
func (l *Life) Closing() string { return *l.closingStep.Load() }

// Close records that everything is closed, and the result of Stop.
func (l *Life) Close(result error) {
	l.result = result
	l.Change(Stopping, Stopped)
	close(l.closed)
}

// AwaitClose waits until the node has stopped, and returns the result of Stop. It gives up, and
// returns false, once ctx is done and the time notBefore has passed.
func (l *Life) AwaitClose(ctx context.Context, notBefore time.Time) (result error, closed bool) { //nolint:staticcheck // the error is no failure of AwaitClose
	select {
	case <-l.closed:
		return l.result, true
	case <-ctx.Done():
	}
	timer := time.NewTimer(time.Until(notBefore))
	defer timer.Stop()
	select {
	case <-l.closed:
		return l.result, true
	case <-timer.C:
		return nil, false
	}
}

// Enter registers an operation. Stop waits for the operation until the caller calls done. The
// returned context is derived from ctx, and is also canceled when the node stops. Enter returns an
// error unless the node is running or handing over.
func (l *Life) Enter(ctx context.Context) (_ context.Context, done func(), err error) {
	if err := l.Begin(); err != nil {
		return nil, nil, err
	}
	ctx, cancel := l.UntilStopped(ctx)
	return ctx, func() { cancel(); l.Done() }, nil
}

// BeginRequest is Enter for a request from another node or a client. A long poll is idle most of
// the time, so Stop does not wait for it.
func (l *Life) BeginRequest(ctx context.Context, longPoll bool) (_ context.Context, done func(), err error) {
	if !longPoll {
		return l.Enter(ctx)
	}
	if err := l.Begin(); err != nil {
		return nil, nil, err
	}
	l.Done() // Begin has only checked that the node is running
	ctx, cancel := l.UntilStopped(ctx)
	return ctx, cancel, nil
}

// Begin is like Enter, without the cost of a derived context. It is for operations that do not
// block, or that block only in package replica, which cancels them when the node stops. If Begin
// returns nil, the caller must call Done.
func (l *Life) Begin() error {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if failure := l.Failure(); failure != nil {
		return l.classify(failure)
	}
	if l.phase != Running && l.phase != HandingOver {
		return errs.ErrNotRunning
	}
	l.operations.Add(1)
	return nil
}

// Done marks an operation that Begin has registered as finished.
func (l *Life) Done() { l.operations.Done() }

// UntilStopped derives a context from ctx that is also canceled when the node stops.
func (l *Life) UntilStopped(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(l.Context, func() { cancel(context.Cause(l.Context)) })
	return ctx, func() { stop(); cancel(nil) }
}

// AwaitOperations blocks until all operations have finished. The node must have failed or be
// stopping, so that no new operation can start.
func (l *Life) AwaitOperations() {
	l.mu.Lock()
	l.mu.Unlock() //nolint:staticcheck // no call of Begin succeeds after this
	l.operations.Wait()
}

// Drain is like AwaitOperations, but gives up after limit, or when ctx is done.
func (l *Life) Drain(ctx context.Context, limit time.Duration) {
	if ctx.Err() != nil {
		return
	}
	idle := make(chan struct{})
	go func() { l.AwaitOperations(); close(idle) }()
	select {
	case <-idle:
	case <-ctx.Done():
	case <-time.After(limit):
	}
}

// Fail makes the node stop itself, because continuing would put data at risk. From then on, the
// node sends nothing as a leader, so that a new leader can be elected even if raft hangs.
// Operations return the failure until Stop is called. Only the first call has an effect.
func (l *Life) Fail(err error) {
	l.failOnce.Do(func() {
		l.failure.Store(&err)
		l.report(err)
		close(l.failed)
	})
}

// Failed returns a channel that is closed when a failure is reported.
func (l *Life) Failed() <-chan struct{} { return l.failed }

// Failure returns why the node has stopped itself, nil if it has not.
func (l *Life) Failure() error {
	if err := l.failure.Load(); err != nil {
		return *err
	}
	return nil
}
