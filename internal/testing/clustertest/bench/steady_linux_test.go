package bench_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/load"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// BenchmarkSteadyWrites reports what a steady stream of incompressible values costs: the bytes that
// reach a member's disk for each of its bytes, and the latency of other callers' small puts. An
// iteration is 20 s of open load, so use -benchtime 1x.
func BenchmarkSteadyWrites(b *testing.B) {
	const (
		members   = 3
		valueSize = 64 << 10
		smallRate = 200 // puts per second
		duration  = 20 * time.Second
	)
	value := make([]byte, valueSize)
	_, _ = rand.Read(value) // it never fails

	for _, mibPerSecond := range []float64{2, 4, 8} {
		b.Run(fmt.Sprint(mibPerSecond, "MiBps"), func(b *testing.B) {
			leader, _ := benchNodes(b, skiff.LogStoreWAL)
			var keys atomic.Uint64
			put := func(value []byte) load.Op {
				return func(ctx context.Context) error {
					return leader.DB().WithContext(ctx).Put(benchKey(keys.Add(1)), value, nil)
				}
			}

			var large, small load.Calls
			largeRate := mibPerSecond * (1 << 20) / valueSize
			before := bytesToDisk(b)
			for b.Loop() {
				var stream sync.WaitGroup
				stream.Go(func() {
					large = append(large, load.Open(largeRate, duration, time.Minute, put(value))...)
				})
				small = append(small, load.Open(smallRate, duration, time.Minute, put(value[:benchValueSize]))...)
				stream.Wait()
			}
			for _, call := range append(large.Failed(), small.Failed()...) {
				require.NoError(b, call.Err)
			}

			written := bytesToDisk(b) - before
			if written == 0 {
				b.Fatal("no byte has reached a disk; set TMPDIR to a directory on one")
			}

			stored := members * (len(large)*valueSize + len(small)*benchValueSize)
			b.ReportMetric(float64(written)/float64(stored), "disk-B/B")
			b.ReportMetric(small.Quantile(0.99).Seconds()*1000, "p99-ms")
			b.ReportMetric(small.Quantile(0.999).Seconds()*1000, "p99.9-ms")
		})
	}
}

// bytesToDisk returns the bytes that the process has dirtied, less those that it has deleted before
// their write-back.
func bytesToDisk(b *testing.B) uint64 {
	return ioCounter(b, "write_bytes") - ioCounter(b, "cancelled_write_bytes")
}
