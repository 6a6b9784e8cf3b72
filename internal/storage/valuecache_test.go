package storage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestValueCacheRefusesWhatAWriteMayHaveChanged(t *testing.T) {
	key, stored := []byte("k"), EncodeValue([]byte("old"), 1)
	var b leveldb.Batch
	b.Delete(key)
	var c valueCache
	c.setCapacity(1 << 20)
	check := func(when string, want bool) {
		t.Helper()
		if _, _, cached := c.get(key); cached != want {
			t.Errorf("%s: cached is %v, want %v", when, cached, want)
		}
	}
	before := c.writes.Load()
	c.add(key, stored, before)
	check("without a write", true)
	c.beginWrite(&b)
	check("before the write is visible", false)
	c.add(key, stored, c.writes.Load())
	check("read during the write", false)
	c.endWrite()
	c.add(key, stored, before)
	check("read before the write", false)
}

func TestValueCacheKeepsItsCapacity(t *testing.T) {
	var c valueCache
	for _, capacity := range []int{1 << 20, 1 << 16, 0} {
		c.setCapacity(int64(capacity))
		for i := range 20_000 {
			key := fmt.Appendf(nil, "k%d", i)
			want := bytes.Repeat(key, i%50)
			c.add(key, EncodeValue(want, uint64(i)), 0)
			got, version, cached := c.get(key)
			if cached != (capacity > 0) || cached && (!bytes.Equal(got, want) || version != uint64(i)) {
				t.Fatalf("%s is %q in version %d (cached: %v)", key, got, version, cached)
			}
		}
		size := 0
		for i := range c.shards {
			size += c.shards[i].memory()
		}
		if size > capacity {
			t.Errorf("the cache takes %d bytes of %d", size, capacity)
		}
	}
}

// The size of the values changes. The cache always uses most of its capacity, and no more heap.
func TestValueCacheHeap(t *testing.T) {
	const capacity = 4 << 20
	heap := func() int {
		var stats runtime.MemStats
		runtime.GC()
		runtime.GC() // empties sync.Pools
		runtime.ReadMemStats(&stats)
		return int(stats.HeapAlloc)
	}
	c, key := new(valueCache), make([]byte, 4)
	c.setCapacity(capacity)
	before := heap()
	for _, valueSize := range []int{0, 1 << 10, 16, 256, 64} {
		stored := EncodeValue(make([]byte, valueSize), 1)
		fitting := capacity / (valueHeader + len(key) + len(stored) + valueIndexCost)
		for range 5 * fitting {
			binary.BigEndian.PutUint32(key, binary.BigEndian.Uint32(key)+1)
			c.add(key, stored, 0)
		}
		used, cached := heap()-before, 0
		for i := range c.shards {
			cached += len(c.shards[i].offsets)
		}
		const rounding = valueShards * 8 << 10 // Go allocates a large slice in whole pages
		if used > capacity+rounding || cached < fitting*9/10 {
			t.Errorf("values of %d bytes: %d take %d bytes, want about %d in %d", valueSize, cached, used, fitting, capacity)
		}
	}
}

func TestValueCacheKeepsHotKeysAndNeverReturnsOldValues(t *testing.T) {
	var c valueCache
	c.setCapacity(1 << 18)
	var versions [5000]uint64
	read := func(i int) bool {
		key := fmt.Appendf(nil, "k%d", i)
		want := bytes.Repeat(key, (i+int(versions[i]))%50)
		got, version, cached := c.get(key)
		if !cached {
			c.add(key, EncodeValue(want, versions[i]), 0)
		} else if !bytes.Equal(got, want) || version != versions[i] {
			t.Fatalf("%s is %q in version %d, want version %d", key, got, version, versions[i])
		}
		return cached
	}
	r := rand.New(rand.NewPCG(1, 1))
	read(0)
	for range 100_000 {
		if !read(0) {
			t.Fatal("the hot key was evicted")
		}
		if i := 1 + r.IntN(len(versions)-1); r.IntN(4) == 0 {
			versions[i]++
			c.Delete(fmt.Appendf(nil, "k%d", i))
		} else {
			read(i)
		}
	}
}

func TestRewrittenKeysNeitherGrowTheValueCacheNorEvictOthers(t *testing.T) {
	const keys, valueSize = 500, 1 << 10
	var c valueCache
	c.setCapacity(32 << 20)
	stored := EncodeValue(make([]byte, valueSize), 1)
	c.add([]byte("idle"), stored, 0)
	for i := range 100 * keys {
		key := fmt.Appendf(nil, "k%d", i%keys)
		c.Delete(key)
		c.add(key, stored, 0)
	}
	size := 0
	for i := range c.shards {
		size += c.shards[i].memory()
	}
	if _, _, cached := c.get([]byte("idle")); !cached || size > 5*keys*valueSize {
		t.Errorf("the cache takes %d bytes; the idle key is cached: %v", size, cached)
	}
}

// Each batch writes all keys, so the versions that one reader sees must never fall.
func TestGetsSeeWholeBatchesInOrder(t *testing.T) {
	s := newStore(t, "")
	var written atomic.Uint64
	var readers sync.WaitGroup
	defer readers.Wait()
	var stop atomic.Bool
	defer stop.Store(true)
	for range 4 {
		readers.Go(func() {
			for i, seen := 0, uint64(0); !stop.Load(); i++ {
				seen = max(seen, written.Load())
				_, version, _ := s.Get([]byte{'k', byte(i % 8)}, nil)
				if version < seen {
					t.Errorf("read version %d after %d", version, seen)
					return
				}
				seen = version
				if i%64 == 0 {
					runtime.Gosched()
				}
			}
		})
	}
	for version := range uint64(2000) {
		var b Batch
		for i := range 8 {
			b.Put([]byte{'k', byte(i)}, nil, version)
		}
		require.NoError(t, s.Write(&b))
		written.Store(version)
		runtime.Gosched()
	}
}

func TestClosedStoreServesNoCachedValue(t *testing.T) {
	s := newStore(t, "")
	var b Batch
	b.Put([]byte("key"), nil, 1)
	require.NoError(t, s.Write(&b))
	_, _, err := s.Get([]byte("key"), nil)
	require.NoError(t, errors.Join(err, s.Close()))
	if _, _, err := s.Get([]byte("key"), nil); !errors.Is(err, leveldb.ErrClosed) {
		t.Errorf("got %v, want ErrClosed", err)
	}
}

// BenchmarkValueCache reports the time of a key's first and second get, as multiples of a get
// without the cache. All blocks are cached, so a miss has its highest relative cost.
func BenchmarkValueCache(b *testing.B) {
	const keys = 50_000
	key := func(i int) []byte { return fmt.Appendf(nil, "key-%012d", i) }
	order := rand.New(rand.NewPCG(1, 1)).Perm(keys)
	readAll := func(s *Store) float64 {
		begun := time.Now()
		for _, i := range order {
			if _, _, err := s.Get(key(i), nil); err != nil {
				b.Fatal(err)
			}
		}
		return time.Since(begun).Seconds()
	}
	open := func(o *opt.Options) *Store {
		s, err := OpenMemory(o)
		require.NoError(b, err)
		b.Cleanup(func() { require.NoError(b, s.Close()) })
		for i := range keys {
			write(b, s, func(batch *Batch) { batch.Put(key(i), make([]byte, 256), 1) })
		}
		require.NoError(b, s.db.CompactRange(util.Range{}))
		readAll(s)
		return s
	}
	capacity := Defaults().GetBlockCacheCapacity()
	with, without := open(nil), open(WithBlockCache(nil, capacity))
	var uncached, miss, hit float64
	for b.Loop() {
		with.values.setCapacity(0) // empties it
		with.values.setCapacity(int64(capacity))
		uncached += readAll(without)
		miss += readAll(with)
		hit += readAll(with)
	}
	b.ReportMetric(miss/uncached, "miss/uncached")
	b.ReportMetric(hit/uncached, "hit/uncached")
}
