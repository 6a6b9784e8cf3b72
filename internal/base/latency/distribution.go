package latency

import "time"

// Distribution counts durations in constant memory, and estimates their quantiles. Unlike a
// [Window], it never forgets a duration. The zero value is ready to use. It is not safe for
// concurrent use: give each goroutine its own Distribution, and merge them afterwards.
type Distribution struct {
	counts [buckets]int64
	total  int64
}

// Add counts one duration. A negative duration counts as 0.
func (d *Distribution) Add(took time.Duration) {
	d.counts[bucketOf(uint64(max(took, 0)))]++
	d.total++
}

// Merge adds all durations of other to d.
func (d *Distribution) Merge(other *Distribution) {
	for i, n := range other.counts {
		d.counts[i] += n
	}
	d.total += other.total
}

// Count returns the number of durations.
func (d *Distribution) Count() int64 { return d.total }

// Quantile returns the q-quantile, for 0 <= q < 1. The result is the upper bound of a bucket, so it
// can be about 6% too high. It is 0 if d is empty.
func (d *Distribution) Quantile(q float64) time.Duration {
	rank := int64(q * float64(d.total))
	for i, n := range d.counts {
		rank -= n
		if rank < 0 {
			return time.Duration(bucketLimit(i))
		}
	}
	return 0
}
