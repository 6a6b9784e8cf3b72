package limiter

import (
	"cmp"
	"math"
	"time"
)

const (
	// queueDelay is the part of the target latency that requests may spend queueing. It bridges the
	// pauses of schedulers and garbage collectors, and is a tenth of a typical short deadline.
	queueDelay = 100 * time.Millisecond
	// tolerance is how far a successful batch must miss the target to start a limit. It covers two of
	// TCP's retransmission timeouts, which do not indicate a queue.
	tolerance = 400 * time.Millisecond
	// minWindow is the lowest limit in bytes. It takes queueDelay on a link of 1.3 Mbit/s.
	minWindow = 16 << 10
	// heavyLoad is the bytes in flight from which the requests themselves may exhaust the CPU.
	heavyLoad = 1 << 20
)

// window limits the bytes in flight to as many as finish within a target latency. That keeps the
// bottleneck busy, with only a short queue in front of it. Like BBR, it compares the latency of each
// batch with that of a batch that was sent alone.
type window struct {
	inFlight  int           // bytes
	limit     int           // bytes; 0 means unlimited
	roundTrip time.Duration // the latency without a queue of this sender; 0 if unknown
	fastest   time.Duration // the lowest latency with this receiver, which no other sender can drive up
	syncTime  time.Duration // from Queue.SyncTime; shows a slower disk before roundTrip does
	measuring bool          // one request at a time, until one of them has shown the round trip
	ceiling   time.Duration // an upper bound for the target, or 0; see Queue.ceiling
	// abandonedAt is when the latest failed batch was sent. The receiver may still work on that batch,
	// and delay the next. It is zero once a later batch has succeeded.
	abandonedAt time.Time
}

// Ticket describes a batch of requests in flight.
type Ticket struct {
	requests, bytes int
	ahead           int  // the bytes that were already in flight
	alone           bool // nothing of this sender was ahead of it, not even an abandoned batch
	sentAt          time.Time
}

// canQueue reports whether the batch and those ahead of it have enough bytes to make a queue. Callers
// may cancel often, so a failure counts only then.
func (t Ticket) canQueue() bool { return t.bytes > 0 && t.ahead+t.bytes >= minWindow }

// target returns the latency above which a batch is late. Without any overload, a batch may take up
// to three round trips, because each of two disks finishes its previous sync first.
func (w *window) target() time.Duration { return w.targetAt(max(w.roundTrip, w.syncTime)) }

func (w *window) targetAt(roundTrip time.Duration) time.Duration {
	target := queueDelay + 3*roundTrip
	if w.ceiling > 0 {
		return min(target, w.ceiling)
	}
	return target
}

// needsLimit reports whether a batch was late enough to start a limit.
// A failed batch would have taken longer still, so it gets no tolerance.
//
// grace is the time that the batch may have waited for CPUs. Under a light load that wait is not a
// queue, and a limit would only add its measurement: two more round trips, of seconds each.
func (w *window) needsLimit(t Ticket, took, grace time.Duration, ok bool) bool {
	if t.ahead+t.bytes >= heavyLoad {
		grace = 0
	}
	return w.limit == 0 && (took > w.target()+tolerance+grace || !ok && t.canQueue() && took > w.target())
}

// start sets the limit after a late batch. The round trip may have become longer, so it is measured
// first.
func (w *window) start(t Ticket, took time.Duration) {
	w.limit, w.measuring = max(w.fits(t, took), minWindow), true
}

// lift removes the limit.
func (w *window) lift() { w.limit, w.measuring = 0, false }

// fits returns how many bytes finish within the target, given that a batch and the bytes ahead of it
// have finished within took.
func (w *window) fits(t Ticket, took time.Duration) int {
	return scale(t.ahead+t.bytes, w.target(), took)
}

// room returns how many bytes the next batch should have, or 0 if the window is full.
func (w *window) room() int {
	switch {
	case w.limit == 0:
		return math.MaxInt
	case w.inFlight >= w.limit, w.measuring && w.inFlight > 0:
		return 0
	case w.measuring:
		return 1
	}
	return w.limit / 4 // a batch for each of two links and two disks on the way
}

func (w *window) send(requests, bytes int) Ticket {
	t := Ticket{
		requests: requests,
		bytes:    bytes,
		ahead:    w.inFlight,
		alone:    w.inFlight == 0 && w.abandonedAt.IsZero(),
		sentAt:   time.Now(),
	}
	w.inFlight += bytes
	return t
}

// done records the end of a batch, and adapts the limit. If the batch has failed, took is only a
// lower bound of its latency.
func (w *window) done(t Ticket, took time.Duration, ok bool) {
	w.inFlight -= t.bytes
	w.trackAbandoned(t, ok)
	if ok {
		w.measure(took, t.alone && w.inFlight == 0)
	}

	if w.limit == 0 {
		return
	}
	switch fits := w.fits(t, took); {
	case took > w.target() && fits < minWindow: // too few bytes for a queue: the path may be slower
		w.start(t, took)
	case took > w.target():
		w.limit = min(w.limit, fits)
	case ok:
		// A full window grows by at least a half per round trip, because slow syncs leave little of the
		// target. It grows at most threefold, because one fast batch can overstate the rate by far.
		fits = max(fits, (t.ahead+t.bytes)*3/2)
		w.limit = max(w.limit, min(fits, w.limit+2*t.bytes))
	}
}

// trackAbandoned updates abandonedAt at the end of a batch.
func (w *window) trackAbandoned(t Ticket, ok bool) {
	if t.sentAt.Before(w.abandonedAt) {
		return // this batch was ahead of the abandoned one, so its end says nothing about that one
	}
	if ok {
		w.abandonedAt = time.Time{}
	} else if t.canQueue() {
		w.abandonedAt = t.sentAt
	}
}

// measure updates the round trip with the latency of a successful batch. Only a batch that was alone
// in flight can show that it has become longer.
func (w *window) measure(took time.Duration, alone bool) {
	before := w.targetAt(w.roundTrip) // without syncTime, which already shows the slower path
	w.fastest = min(cmp.Or(w.fastest, took), took)
	if alone || took < w.roundTrip || w.roundTrip == 0 {
		w.roundTrip = took
	}
	if alone && w.measuring { // the same rate needs more bytes in flight on a longer path
		w.limit, w.measuring = max(scale(w.limit, w.target(), before), minWindow), false
	}
}

// scale returns bytes*to/from.
func scale(bytes int, to, from time.Duration) int {
	const most = 1 << 30 // far above any window, and safe for 32 bits
	return int(min(float64(bytes)*float64(to)/float64(from), most))
}
