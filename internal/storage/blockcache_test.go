package storage

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"runtime/debug"
	"slices"
	"testing"

	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/table"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func TestCacheBudget(t *testing.T) {
	for _, test := range []struct {
		name           string
		limit, initial int     // MiB
		initialLimit   int64   // MiB
		states, want   []int64 // MiB
	}{
		{"a small state keeps the initial size", 256, 32, 256, []int64{1024}, []int64{32}},
		{"a large state gets 1/64 of its size", 256, 32, 256, []int64{8192}, []int64{128}},
		{"the limit caps the cache", 256, 32, 256, []int64{100_000}, []int64{224}},
		{"a small machine does not shrink the cache", 16, 32, 256, []int64{8192}, []int64{32}},
		{"a low GOMEMLIMIT does", 8, 32, 8, []int64{8192}, []int64{8}},
		{"groups share a low GOMEMLIMIT", 8, 8, 8, []int64{1, 1, 1, 1024}, []int64{2, 2, 2, 2}},
		{"groups share the limit", 256, 8, 256, []int64{32768, 32768, 1}, []int64{112, 112, 8}},
	} {
		t.Run(test.name, func(t *testing.T) {
			b := cacheBudget{
				limit:        func() int64 { return int64(test.limit) << 20 },
				initialLimit: func() int64 { return test.initialLimit << 20 },
				growth:       map[*growingCache]int64{},
			}
			var caches []*growingCache
			for _, size := range test.states {
				c := newGrowingCache(&opt.Options{BlockCacher: growingCacher, BlockCacheCapacity: test.initial << 20})
				b.resize(c, size<<20, 0)
				caches = append(caches, c)
			}

			var got []int64
			for _, c := range caches {
				got = append(got, int64(c.Capacity()+1)>>20) // the division rounds down
			}
			if !slices.Equal(got, test.want) {
				t.Errorf("the caches have %v MiB, want %v", got, test.want)
			}

			for _, c := range caches[1:] {
				b.remove(c)
			}
			values := int(caches[0].values.shardLimit.Load() * valueShards)
			if got := caches[0].Capacity() + 1 + values; len(caches) > 1 && got>>20 != test.limit {
				t.Errorf("the only remaining cache has %d bytes, want the whole limit", got)
			}
		})
	}
}

func TestLargeFiltersLeaveTheValueCache(t *testing.T) {
	for limit, want := range map[int64]int{64: 32, 96: 64, 256: 90} { // MiB
		inBytes := func() int64 { return limit << 20 }
		b := cacheBudget{limit: inBytes, initialLimit: inBytes, growth: map[*growingCache]int64{}}
		c := newGrowingCache(Defaults())
		b.resize(c, 1200<<20, 60<<20)
		if blocks, values := (c.Capacity()+1)>>20, c.values.shardLimit.Load()*valueShards>>20; blocks != want || values != 32 {
			t.Errorf("of %d MiB, blocks have %d and values %d, want %d and 32", limit, blocks, values, want)
		}
	}
}

func TestLargeStateKeepsTheValueCache(t *testing.T) {
	limit := func() int64 { return maxBlockCaches }
	b := cacheBudget{limit: limit, initialLimit: limit, growth: map[*growingCache]int64{}}
	c := newGrowingCache(Defaults())
	b.resize(c, 200<<30, 2<<30)
	if got := c.values.shardLimit.Load() * valueShards >> 20; got != 32 {
		t.Errorf("values have %d MiB, want 32", got)
	}
}

func TestValueCacheBesideAFixedBlockCache(t *testing.T) {
	for _, test := range []struct {
		name    string
		options *opt.Options
		wantMiB int64
	}{
		{name: "small", options: WithBlockCache(nil, 255<<20), wantMiB: 0},
		{name: "large", options: WithBlockCache(nil, 256<<20), wantMiB: 32},
		{name: "large, from the defaults", options: WithBlockCache(Defaults(), 1<<30), wantMiB: 32},
		{name: "large, in own options", options: &opt.Options{BlockCacheCapacity: 1 << 30}, wantMiB: 32},
		{name: "disabled", options: &opt.Options{BlockCacheCapacity: 1 << 30, DisableBlockCache: true}, wantMiB: 0},
		{name: "shared", options: &opt.Options{BlockCacheCapacity: 1 << 30, BlockCacher: opt.NewLRU(1 << 30)}, wantMiB: 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			s, err := OpenMemory(test.options)
			require.NoError(t, err)
			defer s.Close()
			if got := s.values.shardLimit.Load() * valueShards >> 20; got != test.wantMiB {
				t.Errorf("values have %d MiB, want %d", got, test.wantMiB)
			}
		})
	}
}

func TestCacheLimitRespectsGOMEMLIMIT(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(512 << 20))
	if got := cacheLimit(); got > 64<<20 {
		t.Errorf("the caches may take %d bytes of 512 MiB, want at most 64 MiB", got)
	}
}

func TestInitialCacheRespectsGOMEMLIMIT(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(64 << 20))
	if got := newStore(t, "").blockCache.Capacity(); got > 8<<20 {
		t.Errorf("the cache of a new store has %d bytes, want at most an eighth of 64 MiB", got)
	}
}

func TestDefaultCacheGrowsWithTheState(t *testing.T) {
	o := Defaults()
	o.BlockCacheCapacity, o.Compression = 1<<10, opt.NoCompression
	s, err := OpenMemory(o)
	require.NoError(t, err)
	defer s.Close()

	var b Batch
	for i := range 256 {
		b.Put(fmt.Appendf(nil, "k%d", i), make([]byte, 4<<10), 1)
	}
	require.NoError(t, s.Write(&b))
	require.NoError(t, s.CompactRange(util.Range{}))

	for range readsPerCheck {
		_, err := s.Has([]byte("k"), nil)
		require.NoError(t, err)
	}
	s.background.Wait()
	if got, want := s.blockCache.Capacity(), int(s.Size()/statePerCache); got != want || want < 16<<10 {
		t.Errorf("the cache has %d bytes, want %d", got, want)
	}

	require.NoError(t, s.Close())
	blockCaches.mu.Lock()
	defer blockCaches.mu.Unlock()
	if _, counted := blockCaches.growth[s.blockCache]; counted {
		t.Error("the cache of a closed store still counts")
	}
}

func TestDefaultCacheHoldsTheFiltersOfSmallRows(t *testing.T) {
	testmode.OnlyFull(t)
	const rows = 50_000
	o := Defaults()
	o.BlockCacheCapacity = 1 << 10
	s, err := OpenMemory(o)
	require.NoError(t, err)
	defer s.Close()

	write(t, s, func(b *Batch) {
		for i := range rows {
			b.Put(fmt.Appendf(nil, "k%08d", i), nil, 1)
		}
	})
	require.NoError(t, s.CompactRange(util.Range{}))

	for range readsPerCheck {
		_, err := s.Has([]byte("k00000001"), nil)
		require.NoError(t, err)
	}
	s.background.Wait()
	if got, filters := s.blockCache.Capacity(), rows*10/8; got < filters {
		t.Errorf("the cache has %d bytes, want at least the %d of the filters", got, filters)
	}

	require.NoError(t, s.Close())
	if n := s.indexBytes.Load(); n != 0 {
		t.Errorf("closed tables count with %d bytes, want 0", n)
	}
}

func TestDamagedIndexDoesNotInflateTheCache(t *testing.T) {
	var file bytes.Buffer
	w := table.NewWriter(&file, Defaults(), nil, 0)
	require.NoError(t, w.Append([]byte("key"), []byte("value")))
	require.NoError(t, w.Close())
	r := memoryReader{bytes.NewReader(file.Bytes())}
	_, index, err := readFooter(r, r.Size())
	require.NoError(t, err)

	binary.PutUvarint(file.Bytes()[index.offset:], 1<<30) // the block's decoded length
	if got := indexSize(r); got > 1<<10 {
		t.Errorf("the index of one key counts as %d bytes, want at most 1 KiB", got)
	}
}

func TestExplicitCacheSizeIsFixed(t *testing.T) {
	for _, o := range []*opt.Options{WithBlockCache(nil, 1<<20), WithBlockCache(Defaults(), 1<<20), {BlockCacheCapacity: 1 << 20}} {
		if o = effectiveOptions(o); newGrowingCache(o) != nil || o.GetBlockCacheCapacity() != 1<<20 {
			t.Errorf("the cache is not fixed at 1 MiB: %+v", o)
		}
	}
}
