// Package limiter limits the number of concurrent operations. Further operations wait in an
// unbounded FIFO queue, for as long as the running operations make progress. A [Lane] throttles
// low-priority operations.
package limiter

import (
	"container/list"
	"context"
	"errors"
	"sync"
	"time"
)

// ErrStuck means that no operation finished within the limiter's timeout.
var ErrStuck = errors.New("timed out in the queue: no running operation has finished")

// Limiter is a FIFO semaphore that detects a lack of progress. It is safe for concurrent use.
type Limiter struct {
	slots   int
	timeout time.Duration

	mu      sync.Mutex
	free    int           // unused slots
	ended   uint64        // number of finished operations
	waiting list.List     // of chan struct{}; each is closed when its waiter may start
	idle    chan struct{} // the channel of Idle, until it is closed
}

// New returns a limiter for max concurrent operations. A waiting operation gives up if no operation
// finishes for timeout.
func New(max int, timeout time.Duration) *Limiter {
	return &Limiter{slots: max, free: max, timeout: timeout}
}

// Begin blocks until an operation may start. After it returns nil, the caller must call End. The
// error is ErrStuck or the context's error.
func (l *Limiter) Begin(ctx context.Context) error {
	l.mu.Lock()
	if l.free > 0 {
		l.free--
		l.mu.Unlock()
		return nil
	}
	granted := make(chan struct{})
	waiter := l.waiting.PushBack(granted)
	endedBefore := l.ended
	l.mu.Unlock()

	check := time.NewTicker(l.timeout)
	defer check.Stop()
	for {
		select {
		case <-granted:
			return nil
		case <-ctx.Done():
			return l.abandonWait(waiter, ctx.Err())
		case <-check.C:
			endedNow := l.Ended()
			if endedNow == endedBefore { // no operation has finished for a whole timeout
				return l.abandonWait(waiter, ErrStuck)
			}
			endedBefore = endedNow
		}
	}
}

// abandonWait removes a waiter from the queue, and returns reason. If the waiter has just been
// granted a slot, abandonWait returns nil instead.
func (l *Limiter) abandonWait(waiter *list.Element, reason error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	select {
	case <-waiter.Value.(chan struct{}):
		return nil
	default:
		l.waiting.Remove(waiter)
		return reason
	}
}

// End marks an operation as finished, and passes its slot to the first waiter.
func (l *Limiter) End() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ended++
	if next := l.waiting.Front(); next != nil {
		close(l.waiting.Remove(next).(chan struct{}))
		return
	}
	l.free++
	l.signalIdle()
}

// Idle returns a channel that is closed as soon as no operation is running or waiting.
func (l *Limiter) Idle() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.idle == nil {
		l.idle = make(chan struct{})
	}
	idle := l.idle
	l.signalIdle()
	return idle
}

// signalIdle closes the channel of Idle if all slots are free. The caller holds mu.
func (l *Limiter) signalIdle() {
	if l.idle != nil && l.free == l.slots {
		close(l.idle)
		l.idle = nil
	}
}

// Ended returns the number of operations that have finished so far.
func (l *Limiter) Ended() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.ended
}
