package storage

import (
	"bytes"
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
			size += cap(c.shards[i].entries)
		}
		if size > capacity {
			t.Errorf("the cache takes %d bytes of %d", size, capacity)
		}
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
