package bench_test

import (
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/statemachine/conflict"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// BenchmarkWritesAfterDeleteRange reports the CPU time of writes while the nodes record them for
// range conflicts, divided by that in a cluster that does not. Each iteration is a pair of turns,
// so use -benchtime 21x.
func BenchmarkWritesAfterDeleteRange(b *testing.B) {
	for _, w := range []struct {
		name string
		writeLoad
	}{
		{name: "put", op: putOne, callers: 64, keysPerCall: 1},
		{name: "batch of 100", op: write100, callers: 4, keysPerCall: 100},
	} {
		b.Run(w.name, func(b *testing.B) {
			plain, _ := benchNodes(b, skiff.LogStoreWAL)
			recording, _ := benchNodes(b, skiff.LogStoreWAL)
			require.NoError(b, recording.DB().Put([]byte("k"), nil, nil))
			_, err := recording.DB().DeleteRange(clustertest.Context(b), nil)
			require.NoError(b, err)
			order := []*skiff.Node{plain, recording}
			used := map[*skiff.Node]float64{}
			for b.Loop() {
				for _, n := range order {
					used[n] += w.cpuNanos(b, n.DB())
				}
				slices.Reverse(order)
			}
			b.ReportMetric(used[recording]/used[plain], "CPU-ratio")
			b.ReportMetric((used[recording]-used[plain])/float64(3*b.N*conflict.MaxKeys), "extra-ns/key/node")
		})
	}
}

type writeLoad struct {
	op                   func(*skiff.DB, *rand.Rand) error
	callers, keysPerCall int
}

// cpuNanos writes about one generation of the record, and returns the process's CPU time for that.
func (w writeLoad) cpuNanos(b *testing.B, db *skiff.DB) float64 {
	var before, after syscall.Rusage
	require.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &before))
	var callers sync.WaitGroup
	for range w.callers {
		callers.Go(func() {
			random := rand.New(rand.NewPCG(rand.Uint64(), 1))
			for range conflict.MaxKeys / w.callers / w.keysPerCall {
				if err := w.op(db, random); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	callers.Wait()
	require.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &after))
	return float64(after.Utime.Nano() + after.Stime.Nano() - before.Utime.Nano() - before.Stime.Nano())
}
