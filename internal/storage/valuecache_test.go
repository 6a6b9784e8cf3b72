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
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func TestValueCacheRefusesWhatAWriteMayHaveChanged(t *testing.T) {
	key, value, header := []byte("k"), []byte("old"), Header{Version: 1}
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
	c.add(key, value, header, before)
	check("without a write", true)

	c.beginWrite(&b)
	check("before the write is visible", false)
	c.add(key, value, header, c.writes.Load())
	check("read during the write", false)

	c.endWrite()
	c.add(key, value, header, before)
	check("read before the write", false)
}

func TestValueCacheKeepsItsCapacity(t *testing.T) {
	var c valueCache
	for _, capacity := range []int{1 << 20, 1 << 16, 0} {
		c.setCapacity(int64(capacity))
		for i := range 20_000 {
			key := fmt.Appendf(nil, "k%d", i)
			want := bytes.Repeat(key, i%50)
			c.add(key, want, Header{Version: uint64(i)}, 0)
			got, header, cached := c.get(key)
			if cached != (capacity > 0) || cached && (!bytes.Equal(got, want) || header.Version != uint64(i)) {
				t.Fatalf("%s is %q in version %d (cached: %v), want %q in version %d (cached: %v)",
					key, got, header.Version, cached, want, i, capacity > 0)
			}
		}

		size := 0
		for i := range c.shards {
			size += c.shards[i].memory()
		}
		if size > capacity {
			t.Errorf("the cache takes %d bytes, want at most %d", size, capacity)
		}
	}
}

// The size of the values changes. The cache always uses most of its capacity, and no more heap.
func TestValueCacheHeap(t *testing.T) {
	testmode.OnlyFull(t)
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
		value, header := make([]byte, valueSize), Header{Version: 1}
		fitting := capacity / (valueHeader + len(key) + header.Size() + len(value) + valueIndexCost)
		for range 5 * fitting {
			binary.BigEndian.PutUint32(key, binary.BigEndian.Uint32(key)+1)
			c.add(key, value, header, 0)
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
		got, header, cached := c.get(key)
		if !cached {
			c.add(key, want, Header{Version: versions[i]}, 0)
		} else if !bytes.Equal(got, want) || header.Version != versions[i] {
			t.Fatalf("%s is %q in version %d, want version %d", key, got, header.Version, versions[i])
		}
		return cached
	}

	r := rand.New(rand.NewPCG(1, 1))
	read(0)
	for range 100_000 {
		if !read(0) {
			t.Fatal("the hot key was evicted")
		}
		i := 1 + r.IntN(len(versions)-1)
		if r.IntN(4) == 0 {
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
	value, header := make([]byte, valueSize), Header{Version: 1}
	c.add([]byte("idle"), value, header, 0)
	for i := range 100 * keys {
		key := fmt.Appendf(nil, "k%d", i%keys)
		c.Delete(key)
		c.add(key, value, header, 0)
	}
	size := 0
	for i := range c.shards {
		size += c.shards[i].memory()
	}
	if _, _, cached := c.get([]byte("idle")); !cached || size > 5*keys*valueSize {
		t.Errorf("the cache takes %d bytes; the idle key is cached: %v; want at most %d bytes, and true",
			size, cached, 5*keys*valueSize)
	}
}

// Each batch writes all keys, so the versions that one reader sees must never fall. A snapshot
// has one version of all keys.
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

	for range 2 {
		readers.Go(func() {
			for !stop.Load() && !t.Failed() {
				wantOneBatch(t, s, written.Load())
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

// wantOneBatch checks that a new snapshot's gets agree with its iterator, which uses no cache.
func wantOneBatch(t *testing.T, s *Store, minVersion uint64) {
	v, err := s.Snapshot()
	if err != nil {
		t.Error(err)
		return
	}
	defer v.Release()
	it := v.NewIterator(nil, nil)
	defer it.Release()
	it.First()
	for i := range 8 {
		if _, version, _ := v.Get([]byte{'k', byte(i)}, nil); version != it.Version() || version < minVersion {
			t.Errorf("a snapshot read version %d, want %d, and at least %d", version, it.Version(), minVersion)
		}
		if i%4 == 3 {
			runtime.Gosched()
		}
	}
}

// In a random sequence of writes and reads, each snapshot keeps its content, and caches nothing old.
func TestSnapshotsShareTheValueCache(t *testing.T) {
	type reader struct {
		get      func([]byte, *opt.ReadOptions) ([]byte, uint64, error)
		versions [4]uint64 // by key; 0 means absent
	}
	s := newStore(t, "")
	readers := make([]reader, 3)
	store, snapshots := &readers[0], readers[1:]
	store.get = s.Get
	reopen := func(i int) { snapshots[i] = reader{get: snapshotUntilCleanup(t, s).Get, versions: store.versions} }
	reopen(0)
	reopen(1)
	r := rand.New(rand.NewPCG(1, 1))
	for step := uint64(1); step < 10_000; step++ {
		k := r.IntN(len(store.versions))
		key := []byte{'k', byte(k)}
		switch r.IntN(16) {
		case 0:
			write(t, s, func(b *Batch) { b.Put(key, nil, step) })
			store.versions[k] = step
		case 1:
			write(t, s, func(b *Batch) { b.Delete(key) })
			store.versions[k] = 0
		case 2, 3:
			reopen(r.IntN(len(snapshots)))
		default:
			i := r.IntN(len(readers))
			if _, got, err := readers[i].get(key, nil); got != readers[i].versions[k] {
				t.Fatalf("step %d: reader %d got version %d, %v, want %d", step, i, got, err, readers[i].versions[k])
			}
		}
	}
}

func snapshotUntilCleanup(t *testing.T, s *Store) *Snapshot {
	v, err := s.Snapshot()
	require.NoError(t, err)
	t.Cleanup(v.Release)
	return v
}

// While a snapshot waits for the shard's lock, the key is written, and cached by another reader.
func TestSnapshotIgnoresValueCachedDuringItsGet(t *testing.T) {
	s, key := newStore(t, ""), []byte("key")
	shard, hash := s.values.shardOf(key)
	for range 100 { // the get may start too late to wait
		write(t, s, func(b *Batch) { b.Put(key, nil, 1) })
		_, _, err := s.Get(key, nil)
		require.NoError(t, err)

		v := snapshotUntilCleanup(t, s)
		got := make(chan uint64)
		shard.mu.Lock()
		go func() {
			_, version, _ := v.Get(key, nil)
			got <- version
		}()
		runtime.Gosched()

		s.values.writes.Add(2)
		if offset, cached := shard.offsets[hash]; cached {
			_, stored := shard.entryAt(offset)
			copy(stored, EncodeValue(nil, 2))
		}
		shard.mu.Unlock()

		if version := <-got; version != 1 {
			t.Fatalf("the snapshot read version %d, want 1", version)
		}
	}
}

func TestReleasedSnapshotServesNoCachedValue(t *testing.T) {
	s, key := newStore(t, ""), []byte("key")
	write(t, s, func(b *Batch) { b.Put(key, nil, 1) })
	v := snapshotUntilCleanup(t, s)
	_, _, err := v.Get(key, nil)
	require.NoError(t, err)
	v.Release()
	if _, _, err := v.Get(key, nil); !errors.Is(err, leveldb.ErrSnapshotReleased) {
		t.Errorf("got %v, want ErrSnapshotReleased", err)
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
