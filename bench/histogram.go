package main

import (
	"math/bits"
	"time"
)

// histogram counts durations in constant memory. The width of a bucket is at most 1/64 of its
// value.
type histogram struct {
	buckets [64 << bucketBits]int
	n       int
	longest time.Duration
}

// bucketBits is the number of bits after the most significant bit of a duration that select its
// bucket.
const bucketBits = 6

func (h *histogram) add(d time.Duration) {
	shift := max(0, bits.Len64(uint64(d))-1-bucketBits)
	h.buckets[shift<<bucketBits+int(d>>shift)]++
	h.n++
	h.longest = max(h.longest, d)
}

// addAll adds the latencies that repeatFor recorded in the workers.
func (h *histogram) addAll(workers []*worker) {
	for _, w := range workers {
		for _, d := range w.took {
			h.add(d)
		}
	}
}

// latencies summarize a histogram.
type latencies struct {
	P50Micros  float64 `json:"p50_micros"`
	P99Micros  float64 `json:"p99_micros"`
	P999Micros float64 `json:"p999_micros"`
	MaxMicros  float64 `json:"max_micros"`
}

func (h *histogram) latencies() latencies {
	return latencies{micros(h.quantile(0.5)), micros(h.quantile(0.99)), micros(h.quantile(0.999)), micros(h.longest)}
}

func micros(d time.Duration) float64 { return float64(d.Nanoseconds()) / 1e3 }

// quantile returns the lower bound of the bucket that contains the q-quantile.
func (h *histogram) quantile(q float64) time.Duration {
	before := int(q * float64(h.n))
	for i, n := range h.buckets {
		if before -= n; before < 0 {
			shift := max(0, i>>bucketBits-1)
			return time.Duration(i-shift<<bucketBits) << shift
		}
	}
	return h.longest
}

// throughput is the rate and the latency of calls that ran without a pause.
type throughput struct {
	OpsPerSecond float64 `json:"ops_per_second"`
	latencies
}

func (h *histogram) throughput(elapsed time.Duration) throughput {
	return throughput{float64(h.n) / elapsed.Seconds(), h.latencies()}
}
