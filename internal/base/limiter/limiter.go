// Package limiter limits the work in flight. A [Queue] keeps the useful throughput up under overload.
// A [Limiter] is a semaphore with such a queue. A [Lane] throttles low-priority operations.
package limiter

import (
	"context"
	"errors"
	"sync"
	"time"
)

var (
	// ErrStuck means that no operation finished within the limiter's timeout.
	ErrStuck = errors.New("timed out in the queue: no running operation has finished")
	// ErrInterrupted means that a wait was interrupted, see [Limiter.Begin].
	ErrInterrupted = errors.New("interrupted in the queue")
)

// Limiter limits the number of concurrent operations, and under overload their size. Further
// operations wait in an unbounded [Queue], for as long as the running operations make progress. It
// is safe for concurrent use.
type Limiter struct {
	slots   int
	timeout time.Duration

	mu     sync.Mutex
	pauses int    // calls of Pause that have not been resumed
	free   int    // unused slots; negative if urgent operations exceed them
	ended  uint64 // number of finished operations
	queue  Queue[waiter]
	idle   chan struct{} // the channel of Idle, until it is closed
}

// waiter is an operation in the queue.
type waiter struct {
	bytes   int
	granted chan Ticket // receives when the operation may start
}

// New returns a limiter for max concurrent operations. A waiting operation gives up if no operation
// finishes for timeout.
func New(max int, timeout time.Duration) *Limiter {
	return &Limiter{slots: max, free: max, timeout: timeout, queue: Queue[waiter]{Sole: true}}
}

// SetSyncTime sets [Queue.SyncTime]. It must precede the first operation.
func (l *Limiter) SetSyncTime(f func() time.Duration) { l.queue.SyncTime = f }

// Begin blocks until an operation of the given size may start. Unless it returns an error, the
// caller must call End with the ticket. The error is ErrStuck, the context's error, or ErrInterrupted
// once interrupt, which may be nil, is closed.
func (l *Limiter) Begin(ctx context.Context, bytes int, interrupt <-chan struct{}) (Ticket, error) {
	l.mu.Lock()
	if l.queue.Len() == 0 && l.hasRoom() {
		defer l.mu.Unlock()
		return l.start(bytes), nil
	}
	r := &Request[waiter]{Value: waiter{bytes, make(chan Ticket, 1)}, QueuedAt: time.Now()}
	l.queue.Push(r)
	endedBefore := l.ended
	l.mu.Unlock()

	check := time.NewTicker(l.timeout)
	defer check.Stop()
	for {
		select {
		case t := <-r.Value.granted:
			return t, nil
		case <-ctx.Done():
			l.GaveUp(r.QueuedAt, bytes)
			return l.abandonWait(r, ctx.Err())
		case <-interrupt:
			return l.abandonWait(r, ErrInterrupted)
		case <-check.C:
			endedNow := l.Ended()
			if endedNow == endedBefore { // no operation has finished for a whole timeout
				return l.abandonWait(r, ErrStuck)
			}
			endedBefore = endedNow
		}
	}
}

// BeginUrgent starts an operation at once, outside the limit on bytes. The caller must bound such
// operations itself, and call End with the ticket.
func (l *Limiter) BeginUrgent() Ticket {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.free--
	return Ticket{}
}

// hasRoom reports whether another operation may start. The caller holds mu.
func (l *Limiter) hasRoom() bool { return l.free > 0 && l.pauses == 0 && l.queue.Room() > 0 }

// start takes a slot. The caller holds mu.
func (l *Limiter) start(bytes int) Ticket {
	l.free--
	return l.queue.Send(1, bytes)
}

// abandonWait removes a waiter from the queue, and returns reason. If the waiter has just been
// granted a slot, abandonWait returns its ticket instead.
func (l *Limiter) abandonWait(r *Request[waiter], reason error) (Ticket, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	select {
	case t := <-r.Value.granted:
		return t, nil
	default:
		l.queue.Remove(r)
		return Ticket{}, reason
	}
}

// End marks an operation as finished, and starts as many waiters as fit. ok is false if the
// operation has failed.
func (l *Limiter) End(t Ticket, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ended++
	l.free++
	if urgent := t.requests == 0; !urgent {
		l.queue.Done(t, ok)
	}
	l.startWaiters()
	l.signalIdle()
}

// startWaiters starts as many waiters as fit. The caller holds mu.
func (l *Limiter) startWaiters() {
	for l.queue.Len() > 0 && l.hasRoom() {
		r := l.queue.Next()
		l.queue.Remove(r)
		r.Value.granted <- l.start(r.Value.bytes)
	}
}

// Pause makes all but urgent operations wait until resume is called, which must happen once.
func (l *Limiter) Pause() (resume func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pauses++
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.pauses--
		l.startWaiters()
	}
}

// GaveUp records that the caller of a running operation has stopped waiting for it. It had called
// Begin at queuedAt.
func (l *Limiter) GaveUp(queuedAt time.Time, bytes int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.queue.GaveUp(time.Since(queuedAt), bytes)
}

// Load returns the load on the limiter.
func (l *Limiter) Load() Load {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.queue.Load()
}

// InFlight returns the total size of the running operations, in bytes.
func (l *Limiter) InFlight() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.queue.window.inFlight
}

// RoundTrip returns the duration of an operation that waits for no other, or 0 if it is unknown.
func (l *Limiter) RoundTrip() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.queue.RoundTrip()
}

// Idle returns a channel that is closed as soon as no operation is running. Except during a pause,
// none is waiting then.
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
