package storage

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// rowShape is a kind of value, and a number of rows.
type rowShape struct {
	name  string
	rows  int
	value func(*rand.Rand) []byte
}

var (
	smallRows   = rowShape{name: "small", rows: 4_000_000, value: smallRow}
	jsonRows    = rowShape{name: "JSON", rows: 1_000_000, value: jsonRow}
	fewJSONRows = rowShape{name: "few JSON", rows: 80_000, value: jsonRow} // only these fit into the block cache
)

func smallRow(r *rand.Rand) []byte { return fmt.Appendf(nil, "%016x", r.Uint64()) }

func jsonRow(r *rand.Rand) []byte {
	pick := func(words ...string) string { return words[r.IntN(len(words))] }
	return fmt.Appendf(nil, `{"id":"%016x","email":"user%d@example.com","plan":%q,"country":%q,"verified":%t,`+
		`"created_at":"2026-%02d-%02dT%02d:%02d:00Z","balance_cents":%d,"settings":{"theme":%q,"newsletter":%t}}`,
		r.Uint64(), r.IntN(1e7), pick("free", "team", "enterprise"), pick("BR", "DE", "IN", "JP", "US"), r.IntN(2) == 0,
		1+r.IntN(12), 1+r.IntN(28), r.IntN(24), r.IntN(60), r.IntN(1e6), pick("dark", "light"), r.IntN(2) == 0)
}

func rowKey(i int) []byte { return fmt.Appendf(nil, "key-%012d", i) }

// BenchmarkRows measures gets of uniformly chosen rows. It also reports the disk space per row, and
// the share of it that indexes and filters take in the block cache.
func BenchmarkRows(b *testing.B) {
	variants := []struct {
		name   string
		change func(*opt.Options)
	}{
		{"default", func(*opt.Options) {}},
		{"blocks of 8 KiB", func(o *opt.Options) { o.BlockSize = 8 << 10 }},
		{"own options", func(o *opt.Options) { *o = opt.Options{Filter: o.Filter, BlockCacheCapacity: blockCacheSize} }},
		{"own options without pool", func(o *opt.Options) {
			*o = opt.Options{Filter: o.Filter, BlockCacheCapacity: blockCacheSize, DisableBufferPool: true}
		}},
	}
	for _, shape := range []rowShape{smallRows, jsonRows, fewJSONRows} {
		for _, variant := range variants {
			b.Run(shape.name+"/"+variant.name, func(b *testing.B) {
				o := Defaults()
				variant.change(o)
				benchmarkGets(b, openWithRows(b, o, shape), shape.rows)
			})
		}
	}
}

func openWithRows(b *testing.B, o *opt.Options, shape rowShape) *Store {
	const rowsPerBatch = 1000
	s, err := openDir(b.TempDir(), o)
	require.NoError(b, err)
	b.Cleanup(func() { require.NoError(b, s.Close()) })
	random := rand.New(rand.NewPCG(1, 1))
	for first := 0; first < shape.rows; first += rowsPerBatch {
		write(b, s, func(batch *Batch) {
			for i := first; i < first+rowsPerBatch; i++ {
				batch.Put(rowKey(i), shape.value(random), uint64(1+i))
			}
		})
	}
	require.NoError(b, s.CompactRange(util.Range{}))
	return s
}

func benchmarkGets(b *testing.B, s *Store, rows int) {
	random := rand.New(rand.NewPCG(2, 2))
	b.ReportAllocs()
	for b.Loop() {
		if _, _, err := s.Get(rowKey(random.IntN(rows)), nil); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(s.Size())/float64(rows), "disk-B/row")
	b.ReportMetric(100*float64(s.indexBytes.Load())/float64(s.Size()), "index-%")
}
