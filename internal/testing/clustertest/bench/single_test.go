package bench_test

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A single-node cluster needs no round trips to peers. These benchmarks compare it with a plain
// goleveldb that holds the same data.

// BenchmarkSingleOpen measures the time until the database can be used, in a new directory and in
// one with data.
func BenchmarkSingleOpen(b *testing.B) {
	addr := clustertest.FreeAddresses(b, 1)[0]
	for _, bench := range []struct {
		name string
		open func(b *testing.B, dir string) (put func(key, value []byte) error, stop func() error)
	}{
		{"goleveldb", func(b *testing.B, dir string) (func(key, value []byte) error, func() error) {
			db, err := leveldb.OpenFile(dir, nil)
			require.NoError(b, err)
			return func(key, value []byte) error { return db.Put(key, value, nil) }, db.Close
		}},
		{"skiff", func(b *testing.B, dir string) (func(key, value []byte) error, func() error) {
			n, err := skiff.New(addr, skiff.Options{Dir: dir, Logger: clustertest.Logger()})
			require.NoError(b, err)
			require.NoError(b, n.Start(clustertest.Context(b)))
			require.NoError(b, n.WaitReady(clustertest.Context(b)))
			return func(key, value []byte) error { return n.DB().Put(key, value, nil) },
				func() error { return n.Stop(clustertest.Context(b)) }
		}},
	} {
		for _, existing := range []bool{false, true} {
			name := "new/" + bench.name
			if existing {
				name = "existing/" + bench.name
			}

			b.Run(name, func(b *testing.B) {
				dir := filepath.Join(b.TempDir(), "data")
				for first := true; b.Loop(); first = false {
					put, stop := bench.open(b, dir)
					b.StopTimer()
					for i := range uint64(1000) {
						if first || !existing {
							require.NoError(b, put(benchKey(i), make([]byte, benchValueSize)))
						}
					}
					require.NoError(b, stop())
					if !existing {
						require.NoError(b, os.RemoveAll(dir))
					}
					b.StartTimer()
				}
			})
		}
	}
}

// BenchmarkSingleGet measures linearizable gets by one goroutine: of freshly written keys, of a few
// keys in an SSTable, and of many keys in SSTables. It alternates between the two databases, so
// that a busy machine slows both down equally.
func BenchmarkSingleGet(b *testing.B) {
	for _, bench := range []struct {
		name      string
		keys      uint64
		compacted bool
	}{{"journal", 10_000, false}, {"cached", 100, true}, {"large", benchKeys, true}} {
		b.Run(bench.name, func(b *testing.B) {
			db, err := leveldb.OpenFile(b.TempDir(), nil)
			require.NoError(b, err)
			defer db.Close()
			handle := benchNode(b, b.TempDir()).DB()

			batch := new(leveldb.Batch)
			for i := range bench.keys {
				batch.Put(benchKey(i), make([]byte, benchValueSize))
				if batch.Len() == 100 {
					require.NoError(b, errors.Join(db.Write(batch, nil), handle.Write(batch, nil)))
					batch.Reset()
				}
			}
			if bench.compacted {
				require.NoError(b, errors.Join(db.CompactRange(util.Range{}), handle.CompactRange(util.Range{})))
			}

			r := rand.New(rand.NewPCG(1, 1))
			turn := make([][]byte, 100)
			measure := func(get func(key []byte, ro *opt.ReadOptions) ([]byte, error)) time.Duration {
				for i := range turn {
					turn[i] = benchKey(r.Uint64N(bench.keys))
				}
				begun := time.Now()
				for _, key := range turn {
					if _, err := get(key, nil); err != nil {
						b.Fatal(err)
					}
				}
				return time.Since(begun)
			}

			var plain, skiff time.Duration
			for b.Loop() {
				plain += measure(db.Get)
				skiff += measure(handle.Get)
			}

			gets := float64(b.N * len(turn))
			b.ReportMetric(float64(plain.Nanoseconds())/gets, "goleveldb-ns/get")
			b.ReportMetric(float64(skiff.Nanoseconds())/gets, "skiff-ns/get")
			b.ReportMetric(float64(skiff)/float64(plain), "ratio")
			b.ReportMetric(0, "ns/op")
		})
	}
}
