package storage

import (
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"

	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// randomGetOptions is the recipe in docs/sizing.md.
func randomGetOptions() *opt.Options {
	o := Defaults()
	o.BlockSize = 4 << 10
	return o
}

// BenchmarkRandomGetOptions reports the CPU time and the disk space with randomGetOptions, divided
// by those with the defaults. Each iteration is a pair of turns, so use -benchtime 15x.
func BenchmarkRandomGetOptions(b *testing.B) {
	const hotRows = 10_000 // they fit into the value cache
	for _, shape := range []rowShape{smallRows, jsonRows} {
		b.Run(shape.name, func(b *testing.B) {
			recipe := openWithRows(b, randomGetOptions(), shape)
			defaults := openWithRows(b, Defaults(), shape)
			random := rand.New(rand.NewPCG(2, 2))
			anyRow := func() int { return random.IntN(shape.rows) }
			hotRow := func() int { return random.IntN(hotRows) * (shape.rows / hotRows) }

			b.Run("uniform gets", func(b *testing.B) {
				compareCPU(b, recipe, defaults, func(s *Store) { getRows(b, s, anyRow) })
			})

			b.Run("hot gets", func(b *testing.B) {
				compareCPU(b, recipe, defaults, func(s *Store) { getRows(b, s, hotRow) })
			})

			b.Run("scan", func(b *testing.B) {
				compareCPU(b, recipe, defaults, func(s *Store) { scanRows(b, s, shape.rows) })
				b.ReportMetric(float64(recipe.Size())/float64(defaults.Size()), "disk-ratio")
				b.ReportMetric(100*float64(recipe.indexBytes.Load())/float64(recipe.Size()), "index-%")
			})
		})
	}
}

func getRows(b *testing.B, s *Store, nextRow func() int) {
	for range 20_000 {
		if _, _, err := s.Get(rowKey(nextRow()), nil); err != nil {
			b.Fatal(err)
		}
	}
}

func scanRows(b *testing.B, s *Store, want int) {
	it := s.NewIterator(nil, nil)
	defer it.Release()
	rows := 0
	for it.Next() {
		rows++
	}
	if rows != want {
		b.Fatalf("scanned %d rows, want %d: %v", rows, want, it.Error())
	}
}

// compareCPU runs work on both stores in alternating order, and reports the quartiles of the ratio.
func compareCPU(b *testing.B, recipe, defaults *Store, work func(*Store)) {
	order := []*Store{recipe, defaults}
	for _, s := range slices.Repeat(order, 3) { // warms the caches
		work(s)
	}
	var ratios []float64
	for b.Loop() {
		used := map[*Store]float64{}
		for _, s := range order {
			before := processNanos(b)
			work(s)
			used[s] = float64(processNanos(b) - before)
		}
		ratios = append(ratios, used[recipe]/used[defaults])
		slices.Reverse(order)
	}
	slices.Sort(ratios)
	b.ReportMetric(ratios[len(ratios)/4], "CPU-ratio-p25")
	b.ReportMetric(ratios[len(ratios)/2], "CPU-ratio-p50")
	b.ReportMetric(ratios[len(ratios)*3/4], "CPU-ratio-p75")
}

// processNanos returns the CPU time of all threads, so that garbage collection counts.
func processNanos(b *testing.B) int64 {
	var usage syscall.Rusage
	require.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return usage.Utime.Nano() + usage.Stime.Nano()
}
