package limiter

import (
	"time"

	"github.com/skiffdb/skiff/internal/base/sched"
)

const (
	// minExcess is the excess of arrivals that indicates an overload, see demand.excess. A few
	// callers that cancel or arrive together stay below it.
	minExcess = 8
	// limitLasts is how long a limit outlasts the excess. Random arrivals just above the capacity
	// can go a whole period without one.
	limitLasts = 2 * periodLength
	// MinBound is the lowest Bound. That many callers fill the largest batches, and cost little.
	MinBound = 4096
)

// Queue holds requests until they may be sent, and prevents congestion collapse.
//
// A request that has been sent cannot be withdrawn. Under overload, the receiver would therefore
// work only for callers that have already given up. Queue prevents that in two ways:
//   - While requests are late and arrive faster than they finish, it limits the bytes in flight.
//     The backlog then stays in the queue, which a caller can leave at no cost.
//   - While many callers give up, it skips the requests that are about to be given up too.
//
// Otherwise it is FIFO, and delays nothing. It needs no deadlines, which canceled and forwarded
// requests lack. All operations take amortized constant time.
//
// The zero value is ready for use. It is not safe for concurrent use.
type Queue[T any] struct {
	// Sole says that all requests to the receiver pass this queue. A limit then only moves the backlog
	// here, in the same order, so late requests suffice to start one. Otherwise they may be late because
	// of other senders, which a limit would let go first.
	Sole bool
	// Unlimited makes the queue a plain FIFO queue.
	Unlimited bool
	// SyncTime, if not nil, returns how long the receiver takes to sync its disk. It must not block.
	SyncTime func() time.Duration

	oldest, newest *Request[T]
	unskipped      *Request[T] // the oldest request that Next has not skipped, or nil
	length         int

	window      window
	demand      demand
	now         time.Time // of the latest event, so that Next and Room agree, and need not read the clock
	neededAt    time.Time // when the limit started, or last held back an excess
	succeededAt time.Time // when a batch last succeeded under a limit
}

// Request is an element of a [Queue].
type Request[T any] struct {
	Value    T
	QueuedAt time.Time // when its caller began to wait

	older, newer *Request[T]
}

// Len returns the number of queued requests.
func (q *Queue[T]) Len() int { return q.length }

// Oldest returns the oldest queued request, or nil.
func (q *Queue[T]) Oldest() *Request[T] { return q.oldest }

// Push appends a request that has just arrived.
func (q *Queue[T]) Push(r *Request[T]) {
	q.insert(r, q.newest, nil)
	if q.unskipped == nil {
		q.unskipped = r
	}
	q.review(r.QueuedAt)
}

// Return puts a request that was already sent back at the front.
func (q *Queue[T]) Return(r *Request[T]) { q.insert(r, nil, q.oldest) }

func (q *Queue[T]) insert(r, older, newer *Request[T]) {
	q.join(older, r)
	q.join(r, newer)
	q.length++
	q.demand.add(1)
}

// join makes two requests neighbors. nil stands for an end of the queue.
func (q *Queue[T]) join(older, newer *Request[T]) {
	if older == nil {
		q.oldest = newer
	} else {
		older.newer = newer
	}
	if newer == nil {
		q.newest = older
	} else {
		newer.older = older
	}
}

// Remove removes a queued request.
func (q *Queue[T]) Remove(r *Request[T]) {
	if q.unskipped == r {
		q.unskipped = r.newer
	}
	q.join(r.older, r.newer)
	r.older, r.newer = nil, nil
	q.length--
	q.demand.add(-1)
}

// Next returns the request that should be sent next, or nil if none should. It returns a request
// whenever Room is positive and the queue is not empty.
//
// Normally that is the oldest. While many callers give up, Next assumes that the others are no more
// patient, and returns the oldest request that can still finish in time, or else the newest. A
// request that has waited half as long again has a more patient caller, and comes first.
func (q *Queue[T]) Next() *Request[T] {
	timeout := q.demand.timeout(q.window.inFlight)
	if q.oldest == nil || timeout == 0 || q.Unlimited {
		return q.oldest
	}

	age := func(r *Request[T]) time.Duration { return q.now.Sub(r.QueuedAt) }
	if age(q.oldest) > timeout*3/2 {
		return q.oldest
	}

	// A write passes two windows, at its writer and at the leader, and each may overshoot its target
	// twofold. A quarter of the timeout is the margin for callers whose timeout varies.
	maxAge := timeout*3/4 - 4*q.window.target()
	for q.unskipped != nil && age(q.unskipped) > maxAge {
		q.unskipped = q.unskipped.newer
	}
	switch {
	case q.unskipped != nil:
		return q.unskipped
	case !q.Sole && q.window.inFlight > 0 && age(q.newest) > max(timeout-q.window.target(), timeout/4):
		return nil // it would hardly finish, but the next queue would take it for a new request
	}
	return q.newest
}

// Room returns how many bytes the next batch should have; its first request may exceed that. If Room
// is 0, nothing may be sent. Something is in flight then, so a call of Done will follow.
func (q *Queue[T]) Room() int {
	if q.length > 0 && q.Next() == nil {
		return 0
	}
	return q.window.room()
}

// Send records that removed requests with this total size are sent as one batch. The caller must
// pass the ticket to Done.
func (q *Queue[T]) Send(requests, bytes int) Ticket {
	q.demand.add(requests)
	q.demand.current.sentBytes += int64(bytes)
	return q.window.send(requests, bytes)
}

// Done records the end of a batch. ok is false if the batch has failed or was abandoned.
func (q *Queue[T]) Done(t Ticket, ok bool) {
	if q.SyncTime != nil {
		q.window.syncTime = q.SyncTime()
	}

	now := time.Now()
	q.review(now)

	took := max(now.Sub(t.sentAt), 1)
	q.demand.add(-t.requests)
	if ok {
		q.demand.current.succeeded += t.requests
	}
	q.window.done(t, took, ok)

	switch {
	case q.window.needsLimit(t, took, sched.Extend(0), ok) && !q.Unlimited &&
		(q.Sole || q.demand.excess() >= minExcess):
		q.window.start(t, took)
		q.neededAt = now
	case q.window.limit > 0 && ok:
		q.succeededAt = now
	}
}

// ReceiverChanged records that batches now go to another receiver, which may be farther away.
func (q *Queue[T]) ReceiverChanged() { q.window.fastest = 0 }

// GaveUp records that the caller of a request has stopped waiting, in the queue or in flight. waited
// is how long it was willing to wait.
func (q *Queue[T]) GaveUp(waited time.Duration, bytes int) {
	now := time.Now()
	q.demand.advance(now)
	q.demand.addGaveUp(bytes, waited)
	q.review(now)
}

// Bound is an admission limit: the number of callers that may wait for a [Queue]. The code that adds
// requests to the queue should refuse further callers.
//
// A waiting caller costs its process a goroutine and a timer. Tens of thousands of them take the CPU
// time that the others need to finish.
type Bound struct {
	// Requests is the most requests that may be queued or in flight.
	Requests int
	// Timeout is the timeout of the callers that have given up. A caller with a longer one is admitted.
	Timeout time.Duration
	// Expires is when the limit lapses. An idle queue does not recompute it, so it would otherwise
	// refuse a burst of requests long after the overload.
	Expires time.Time
}

// Bound returns the current bound, or nil. There is one while many callers give up and others succeed.
// In a lasting outage there is none, since its callers may succeed as soon as it ends.
//
// It admits as many requests as finish within the callers' timeout. So it does not keep refusing a
// fixed number of callers that would all succeed in their order. Refusals must not count as callers that
// give up, or a bound would sustain itself. It therefore lapses now and then under overload, until
// callers give up again.
func (q *Queue[T]) Bound() *Bound {
	d := &q.demand
	succeeded, timeout := d.previous.succeeded+d.current.succeeded, d.timeout(q.window.inFlight)
	if q.Unlimited || succeeded == 0 || timeout == 0 {
		return nil
	}
	if q.oldest == nil || q.now.Sub(q.oldest.QueuedAt) < timeout/4 { // the backlog is gone, as after a stall
		return nil
	}

	inTime := scale(succeeded, timeout, periodLength+q.now.Sub(d.began))
	return &Bound{
		Requests: max(inTime, MinBound),
		Timeout:  timeout * 3 / 2, /* as in Next */
		Expires:  q.now.Add(periodLength),
	}
}

// review lifts a limit that is no longer needed.
func (q *Queue[T]) review(now time.Time) {
	if now.Before(q.now) { // the caller of Push may have waited for a lock
		now = q.now
	}

	q.demand.advance(now)
	q.now = now
	q.window.ceiling = q.ceiling()

	switch {
	case q.window.limit == 0:
	case q.Room() == 0 && (q.Sole || q.demand.excess() > 0):
		q.neededAt = now
	case now.Sub(q.neededAt) > limitLasts:
		q.window.lift()
	}
}

// ceiling returns an upper bound for the target latency, or 0.
//
// A sender's round trip includes the queue of the other senders. So senders can drive each other's
// targets up, until most of their callers give up. From then on, a third of the callers' timeout is
// the target, which is the same for all senders. It is higher only if the path needs that: a round
// trip, two syncs in progress, and a margin by which the window can grow. A batch above 64 KiB needs a
// further round trip, because it asks before it is sent, and a limit itself makes batches that large.
func (q *Queue[T]) ceiling() time.Duration {
	timeout := q.demand.timeout(q.window.inFlight)
	if q.Sole || q.SyncTime == nil || timeout <= q.window.roundTrip { // no target would help such callers
		return 0
	}
	return max(timeout/3, q.window.roundTrip+q.window.fastest+2*q.window.syncTime+timeout/10)
}

// Load says whether a queue keeps up with its requests. Higher is worse.
type Load int

const (
	Normal     Load = iota // the bytes in flight are not limited
	Limited                // they are
	Overloaded             // also, callers give up while others succeed; in an outage, none succeeds
)

// Load returns the current load.
func (q *Queue[T]) Load() Load {
	now := time.Now()
	q.review(now)
	switch {
	case q.window.limit == 0:
		return Normal
	case sched.Shortage() > 0 && q.demand.gaveUp() < MinBound:
		// The process is out of CPU, and these few callers cannot be the cause.
		return Limited
	case q.demand.gaveUp() >= minExcess && now.Sub(q.succeededAt) <= q.window.target()+periodLength:
		return Overloaded
	}
	return Limited
}

// RoundTrip returns the latency of a batch that waits for no other, or 0 if it is unknown.
func (q *Queue[T]) RoundTrip() time.Duration { return q.window.roundTrip }
