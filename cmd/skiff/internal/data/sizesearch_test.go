package data

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sort"
	"strings"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/comparer"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/memdb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// exactSizes is a sizeSource whose keys have known sizes.
type exactSizes struct {
	db     *memdb.DB
	keys   []string // sorted
	before []int64  // the sum of the sizes before each key, and then the total
}

func newExactSizes(sizes map[string]int64) *exactSizes {
	s := &exactSizes{memdb.New(comparer.DefaultComparer, 0), slices.Sorted(maps.Keys(sizes)), []int64{0}}
	for i, key := range s.keys {
		_ = s.db.Put([]byte(key), nil) // never fails
		s.before = append(s.before, s.before[i]+sizes[key])
	}
	return s
}

func (s *exactSizes) NewKeyIterator(r *util.Range, _ *opt.ReadOptions) iterator.Iterator {
	return s.db.NewIterator(r)
}

func (s *exactSizes) SizeOf(ranges []util.Range) (sizes leveldb.Sizes, _ error) {
	for _, r := range ranges {
		end := len(s.keys)
		if r.Limit != nil {
			end = sort.SearchStrings(s.keys, string(r.Limit))
		}
		sizes = append(sizes, s.before[end]-s.before[sort.SearchStrings(s.keys, string(r.Start))])
	}
	return sizes, nil
}

// The search agrees with a full scan, for random keys, prefixes and separators.
func TestSizeQueryMatchesFullScan(t *testing.T) {
	t.Parallel()
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		text := func(least, most int) []byte {
			b := make([]byte, least+random.IntN(most-least+1))
			for i := range b {
				b[i] = "\x00\x00\x01/a\xff"[random.IntN(6)]
			}
			return b
		}

		q := sizeQuery{prefix: text(0, 1), separator: text(1, 2), top: 1 + random.IntN(40)}
		sizes, byPrefix, total := map[string]int64{}, map[string]int64{}, int64(0)
		for range random.IntN(100) {
			sizes[string(text(0, 11))] = random.Int64N(1000)
		}

		for key, size := range sizes {
			if rest, ok := strings.CutPrefix(key, string(q.prefix)); ok {
				byPrefix[string(q.prefix)+strings.SplitAfter(rest, string(q.separator))[0]] += size
				total += size
			}
		}
		want := slices.SortedFunc(maps.Values(byPrefix), func(a, b int64) int { return cmp.Compare(b, a) })

		got, err := q.run(t.Context(), newExactSizes(sizes))
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		if got.total != total {
			t.Fatalf("seed %d: the total is %d bytes, want %d", seed, got.total, total)
		}
		if got.complete != (len(got.rows) == len(want)) {
			t.Fatalf("seed %d: complete is %v with %d of %d prefixes, want %v",
				seed, got.complete, len(got.rows), len(want), !got.complete)
		}
		if least := min(q.top, len(want)); len(got.rows) < least {
			t.Fatalf("seed %d: got %d rows, want at least %d", seed, len(got.rows), least)
		}
		for i, row := range got.rows {
			if size, ok := byPrefix[string(row.prefix)]; !ok || size != row.bytes || i < q.top && size != want[i] {
				t.Fatalf("seed %d: row %d is %q with %d bytes, want %d", seed, i, row.prefix, row.bytes, want[i])
			}
		}
	}
}

// The search finds the largest prefix wherever it sorts, even among far more prefixes than it
// measures.
func TestSizeQueryFindsLargestOfMany(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, large := range []string{"a/", "item012345/", "z/"} {
		sizes := map[string]int64{large + "1": 1000, large + "2": 1000}
		for i := range 20 * maxPrefixes {
			sizes[fmt.Sprintf("item%06d/k", i)] = 10
		}

		got, err := sizeQuery{separator: []byte("/"), top: sizeTableRows}.run(t.Context(), newExactSizes(sizes))
		if err != nil || len(got.rows) != maxPrefixes {
			t.Errorf("%s: got %d rows, %v; want %d", large, len(got.rows), err, maxPrefixes)
			continue
		}
		if !bytes.Equal(got.rows[0].prefix, []byte(large)) {
			t.Errorf("the first row is %s, want %s", got.rows[0].prefix, large)
		}

		// missed bounds each unmeasured prefix, which has 10 bytes. The large prefix has 2000.
		if got.missed < 10 || got.missed >= 2000 {
			t.Errorf("%s: missed is %d, want at least 10 and less than 2000", large, got.missed)
		}
	}
}
