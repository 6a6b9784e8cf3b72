package storage

import (
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/cache"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// capacityHook calls a function after each change of a cache's capacity.
type capacityHook struct {
	cache.Cacher
	after func()
}

func (h capacityHook) SetCapacity(bytes int) {
	h.Cacher.SetCapacity(bytes)
	h.after()
}

// cachedBytes returns the size of the cached blocks. It fails the test if goleveldb is closed.
func cachedBytes(t *testing.T, s *Store) int {
	t.Helper()
	var stats leveldb.DBStats
	require.NoError(t, s.db.Stats(&stats))
	return stats.BlockCacheSize
}

func openWithCachedBlocks(t *testing.T, o *opt.Options) *Store {
	t.Helper()
	s, err := OpenMemory(o)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	writeCompactedRows(t, s, 100)
	list(t, s.NewIterator(nil, nil))
	if cachedBytes(t, s) == 0 {
		t.Fatal("a scan has cached no block")
	}
	return s
}

func TestCloseEmptiesTheBlockCacheBeforeGoleveldb(t *testing.T) {
	for name, o := range map[string]*opt.Options{
		"growing":      Defaults(),
		"fixed":        WithBlockCache(nil, 1<<30),
		"own options":  {},
		"explicit LRU": {BlockCacher: opt.LRUCacher},
	} {
		t.Run(name, func(t *testing.T) {
			s := openWithCachedBlocks(t, o)
			left := cachedBytes(t, s)
			s.blockLRU = capacityHook{Cacher: s.blockLRU, after: func() { left = cachedBytes(t, s) }}
			require.NoError(t, s.Close())
			if left != 0 {
				t.Errorf("goleveldb had to evict %d bytes, want 0", left)
			}
		})
	}
}

// The budget can restore the capacity of a closing store's cache, while a compaction still runs.
func TestCompactionDoesNotRefillAnEmptiedCache(t *testing.T) {
	s := openWithCachedBlocks(t, Defaults())
	write(t, s, func(b *Batch) { b.Put(rowKey(1), nil, 3) })
	s.emptyBlockCache()
	blockCaches.resize(s.blockCache, 0, 0)
	input := s.db.NewIterator(nil, &opt.ReadOptions{DontFillCache: true})
	defer input.Release() // pins the old table, whose removal would evict its blocks
	require.NoError(t, s.db.CompactRange(util.Range{}))
	if got := cachedBytes(t, s); got != 0 {
		t.Errorf("the cache has %d bytes, want 0", got)
	}
}

func TestCloseLeavesASharedCacheAlone(t *testing.T) {
	o := &opt.Options{BlockCacher: opt.NewLRU(8 << 20), DisableBufferPool: true}
	other := openWithCachedBlocks(t, o)
	want := cachedBytes(t, other)
	require.NoError(t, openWithCachedBlocks(t, o).Close())
	if got := cachedBytes(t, other); got != want {
		t.Errorf("the other store has %d cached bytes, want %d", got, want)
	}
}

func TestReadOnlyStoreHasNoBlocksToEvict(t *testing.T) {
	dir := t.TempDir()
	s, err := openDir(dir, nil)
	require.NoError(t, err)
	writeCompactedRows(t, s, 100)
	require.NoError(t, s.Close())

	s, err = OpenReadOnly(dir, nil)
	require.NoError(t, err)
	defer s.Close()
	list(t, s.NewIterator(nil, nil))
	if got := cachedBytes(t, s); got != 0 {
		t.Errorf("the cache has %d bytes, want 0", got)
	}
}
