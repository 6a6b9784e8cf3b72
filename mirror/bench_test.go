package mirror_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/mirror"
)

// fill writes keys with random values of 256 bytes, in batches of 1 MiB by four writers, as a mirror does.
func fill(b *testing.B, db *skiff.DB, keys int) {
	b.Helper()
	const perBatch = 3600
	var wg sync.WaitGroup
	results := make([]error, 4)

	for w := range results {
		wg.Go(func() {
			r := rand.NewChaCha8([32]byte{byte(w)})
			value := make([]byte, 256)
			for first := w * perBatch; first < keys && results[w] == nil; first += len(results) * perBatch {
				batch := new(leveldb.Batch)
				for i := first; i < min(first+perBatch, keys); i++ {
					_, _ = r.Read(value)
					batch.Put(fmt.Appendf(nil, "key-%012d", i), value)
				}
				results[w] = db.WithContext(b.Context()).Write(batch, nil)
			}
		})
	}
	wg.Wait()

	for _, err := range results {
		require.NoError(b, err)
	}
}

// BenchmarkCopy measures the initial copy, and compares it with the target's throughput for plain
// batches.
func BenchmarkCopy(b *testing.B) {
	const keys = 2_000_000
	source, plain := clustertest.DialOnDisk(b, "source"), clustertest.DialOnDisk(b, "plain")
	fill(b, source, keys)

	begun := time.Now()
	fill(b, plain, keys)
	direct := time.Since(begun)

	for b.Loop() {
		require.NoError(b, mirror.Run(b.Context(), source, mirror.Cluster(clustertest.DialOnDisk(b, "target")),
			mirror.Options{Once: true}))
	}

	b.ReportMetric(keys/direct.Seconds(), "keys/s-direct")
	b.ReportMetric(keys*float64(b.N)/b.Elapsed().Seconds(), "keys/s-copied")
}

// BenchmarkDelay measures the replication lag at half of the maximum put rate of the source and the
// mirror together.
func BenchmarkDelay(b *testing.B) {
	source, target := clustertest.DialOnDisk(b, "source"), clustertest.DialOnDisk(b, "target")
	ctx, cancel := context.WithCancel(b.Context())
	defer cancel()

	var mu sync.Mutex
	var delays []time.Duration
	copied := uint64(0)
	var running sync.WaitGroup
	running.Go(func() {
		_ = mirror.Run(ctx, source, mirror.Cluster(target), mirror.Options{OnProgress: func(s mirror.Status) {
			mu.Lock()
			defer mu.Unlock()
			if s.Version > copied && !s.Copying {
				copied = s.Version
				delays = append(delays, time.Since(s.Time))
			}
		}})
	})

	// put writes for the duration d with 64 callers, each paced by pause; 0 means as fast as
	// possible.
	put := func(d, pause time.Duration) (rate float64) {
		var wg sync.WaitGroup
		counts := make([]int, 64)
		begun := time.Now()
		for w := range counts {
			wg.Go(func() {
				for time.Since(begun) < d {
					next := time.Now().Add(pause)
					if source.Put(fmt.Appendf(nil, "%d/%d", w, counts[w]%10_000), make([]byte, 256), nil) != nil {
						return
					}
					counts[w]++
					time.Sleep(time.Until(next))
				}
			})
		}
		wg.Wait()

		written := 0
		for _, n := range counts {
			written += n
		}
		return float64(written) / d.Seconds()
	}

	full := put(10*time.Second, 0)
	mu.Lock()
	delays = nil
	mu.Unlock()

	half := 0.0
	for b.Loop() {
		half = put(10*time.Second, time.Duration(float64(time.Second)*64/(full/2)))
	}

	mu.Lock()
	slices.Sort(delays)
	if n := len(delays); n > 0 {
		b.ReportMetric(float64(delays[n/2].Milliseconds()), "ms-p50")
		b.ReportMetric(float64(delays[n*99/100].Milliseconds()), "ms-p99")
	}
	mu.Unlock()
	b.ReportMetric(full, "puts/s-full")
	b.ReportMetric(half, "puts/s-half")

	cancel()
	running.Wait()
}
