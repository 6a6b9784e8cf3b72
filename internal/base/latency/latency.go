// Package latency measures the duration of operations, and breaks down the time of slow requests.
// It keeps a cumulative histogram, and quantiles over about the last minute.
//
// Recording takes a few atomic instructions, without locks or allocations, so it can be done on
// every operation.
package latency

import (
	"math/bits"
	"sync/atomic"
	"time"
)

const (
	// The sliding window is a ring of slots, each slotLength long. The newest slot is still being
	// filled, so the window covers between 50 and 60 seconds.
	slots      = 6
	slotLength = 10 * time.Second

	// subBits sets the resolution. Each power of two of nanoseconds is divided into 1<<subBits
	// buckets, so a bucket's width is at most about 6% of its values.
	subBits = 4
	buckets = (63-subBits)<<subBits + 1<<subBits // enough for every time.Duration
)

// Window records durations in a cumulative histogram, and in a sliding window for quantiles. It is
// safe for concurrent use.
type Window struct {
	Histogram
	start time.Time
	slots [slots][buckets]counter
}

// Bounds are the upper bounds of the histogram's buckets. Do not change them: the metrics of
// several nodes can be aggregated only if their bounds are equal.
var Bounds = [...]time.Duration{
	100 * time.Microsecond, 250 * time.Microsecond, 500 * time.Microsecond,
	time.Millisecond, 2500 * time.Microsecond, 5 * time.Millisecond,
	10 * time.Millisecond, 25 * time.Millisecond, 50 * time.Millisecond,
	100 * time.Millisecond, 250 * time.Millisecond, 500 * time.Millisecond,
	time.Second, 2500 * time.Millisecond, 5 * time.Second, 10 * time.Second,
}

// Histogram is a cumulative histogram of durations. It is safe for concurrent use. The zero value
// is ready to use.
type Histogram struct {
	sum    atomic.Int64
	counts [len(Bounds) + 1]atomic.Uint64 // count per bucket; the last bucket is unbounded
}

// Add records n operations, each with the duration took.
func (h *Histogram) Add(took time.Duration, n uint32) {
	h.sum.Add(int64(took) * int64(n))
	bound := 0
	for bound < len(Bounds) && took > Bounds[bound] {
		bound++
	}
	h.counts[bound].Add(uint64(n))
}

// Sum returns the sum of all recorded durations.
func (h *Histogram) Sum() time.Duration { return time.Duration(h.sum.Load()) }

// Counts returns the number of operations, and how many of them did not exceed each of Bounds.
func (h *Histogram) Counts() (all uint64, within [len(Bounds)]uint64) {
	for i := range within {
		all += h.counts[i].Load()
		within[i] = all
	}
	return all + h.counts[len(Bounds)].Load(), within
}

// counter packs a count into its low 32 bits, and the count's epoch into its high 32 bits. The
// epoch is the number of slotLengths since the window's start. When the ring wraps around, the
// first add of the new epoch overwrites the old count, so slots never need to be cleared.
type counter struct{ atomic.Uint64 }

// New returns an empty window.
func New() *Window { return &Window{start: time.Now()} }

// Since records the time since begun for n operations that finished together, and returns that
// time.
func (w *Window) Since(begun time.Time, n uint32) time.Duration {
	took := max(time.Since(begun), 0)
	w.add(took, begun.Add(took), n)
	return took
}

// add records n operations with the duration took that finished at now.
func (w *Window) add(took time.Duration, now time.Time, n uint32) {
	w.Add(took, n)
	epoch := w.epoch(now)
	w.slots[epoch%slots][bucketOf(uint64(took))].add(epoch, n)
}

// epoch returns the number of the slotLength interval that contains t. Epochs start at 1, so that
// an unused counter belongs to no epoch.
func (w *Window) epoch(t time.Time) uint64 { return 1 + uint64(t.Sub(w.start)/slotLength) }

// add adds n to the count in the low 32 bits. If the epoch in the high 32 bits is older than the
// given epoch, the count starts over.
func (c *counter) add(epoch uint64, n uint32) {
	for {
		old := c.Load()
		next := old + uint64(n)
		if old>>32 < epoch {
			next = epoch<<32 | uint64(n)
		}
		if c.CompareAndSwap(old, next) {
			return
		}
	}
}

// count returns the count (the low 32 bits), or 0 if its epoch (the high 32 bits) is before oldest.
func (c *counter) count(oldest uint64) uint64 {
	v := c.Load()
	if v>>32 < oldest {
		return 0
	}
	return v & (1<<32 - 1)
}

// Quantiles returns the quantiles qs of the durations in the window. qs must be ascending, and
// between 0 and 1. A result can be up to about 6% too high. All results are 0 if the window is
// empty.
func (w *Window) Quantiles(qs ...float64) []time.Duration {
	var counts [buckets]uint64
	total := uint64(0)
	now := w.epoch(time.Now())
	oldest := max(now, slots) - slots + 1 // the first epoch that is still in the window
	for slot := range w.slots {
		for b := range counts {
			n := w.slots[slot][b].count(oldest)
			counts[b] += n
			total += n
		}
	}

	out := make([]time.Duration, len(qs))
	seen := uint64(0) // durations in the buckets so far
	next := 0         // index in qs of the next quantile to find
	for b, n := range counts {
		seen += n
		for next < len(qs) && n > 0 && seen > uint64(qs[next]*float64(total-1)) {
			out[next] = time.Duration(bucketLimit(b))
			next++
		}
	}
	return out
}

// bucketOf returns the bucket of n in a log-linear histogram, as in HdrHistogram. The position of
// n's highest bit selects a power of two, and the next subBits bits select a bucket within it.
// Numbers below 1<<subBits have one bucket each.
func bucketOf(n uint64) int {
	if n < 1<<subBits {
		return int(n)
	}
	shift := bits.Len64(n) - 1 - subBits
	subBucket := int(n>>shift) & (1<<subBits - 1) // the subBits bits below the highest bit
	return (shift+1)<<subBits | subBucket
}

// bucketLimit returns the greatest number that bucketOf maps to a bucket.
func bucketLimit(bucket int) uint64 {
	shift := bucket>>subBits - 1
	if shift < 0 {
		return uint64(bucket)
	}
	subBucket := bucket & (1<<subBits - 1)
	low := uint64(1<<subBits|subBucket) << shift // the least number in the bucket
	width := uint64(1) << shift
	return low + width - 1
}
