package storage

import (
	"math"
	"runtime/debug"
	"sync"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"github.com/syndtr/goleveldb/leveldb/cache"
	"github.com/syndtr/goleveldb/leveldb/opt"
)

// A get needs the index and the bloom filter of a table. They take 1% of the tables, or 5% if rows
// are small, and share the block cache with the data. If they do not fit, each get reads them again.
// So the default cache grows with the state.
const (
	// statePerCache is the ratio of table bytes to cache bytes. It leaves a third of the cache to data
	// blocks, which would otherwise evict the indexes and filters.
	statePerCache = 64
	// The growing caches of a process together take at most maxBlockCaches, which is enough for 14
	// GiB of tables and a value cache, and at most 1/memoryPerCache of the process's memory limit.
	maxBlockCaches = 256 << 20
	memoryPerCache = 8
	// The value caches keep 1/cachePerValues of that memory, however large the state is. Hot keys
	// gain far more from it than other gets would from a few more indexes.
	cachePerValues = 8
)

// growingCacher marks options whose BlockCacheCapacity is only the initial capacity. Outside a
// [Store], it is goleveldb's LRU cache.
var growingCacher = opt.CacherFunc(cache.NewLRU)

// WithBlockCache returns a copy of o, or of the defaults if o is nil, whose block cache has a fixed
// capacity in bytes.
func WithBlockCache(o *opt.Options, capacity int) *opt.Options {
	fixed := Defaults()
	if o != nil {
		*fixed = *o
	}
	fixed.BlockCacher = nil // goleveldb's plain LRU cache
	fixed.BlockCacheCapacity = capacity
	return fixed
}

// growingCache is the block cache of a store with default options. Its capacity grows with the size
// of the store's tables, so that their indexes and filters fit.
type growingCache struct {
	cache.Cacher
	initial int64       // capacity for a small state, in bytes, unless GOMEMLIMIT is low
	values  *valueCache // gets up to the same capacity, if the block caches leave that much
	extra   int64       // bytes that large indexes and filters want beyond the growth; guarded by cacheBudget.mu
}

// newGrowingCache makes o use a new growing cache, if o asks for one. Otherwise it returns nil.
func newGrowingCache(o *opt.Options) *growingCache {
	if o.BlockCacher != growingCacher {
		return nil
	}
	c := &growingCache{cache.NewLRU(o.GetBlockCacheCapacity()), int64(o.GetBlockCacheCapacity()), new(valueCache), 0}
	o.BlockCacher = opt.PassthroughCacher(c.Cacher)
	return c
}

// newFixedCache makes o use a new LRU cache, if o asks for goleveldb's own. Otherwise it returns
// nil: the store must not empty a user's cache, which other databases may share.
func newFixedCache(o *opt.Options) cache.Cacher {
	if o.GetBlockCacher() != opt.LRUCacher || o.DisableBlockCache {
		return nil
	}
	c := cache.NewLRU(o.GetBlockCacheCapacity())
	o.BlockCacher = opt.PassthroughCacher(c)
	return c
}

// valueCapacityBeside returns the bytes that the value cache gets in addition to a fixed block
// cache. A small block cache is meant to save memory. A large one is meant to speed up gets, so it
// must not make hot keys slower than the default does.
func valueCapacityBeside(fixed cache.Cacher) int64 {
	if fixed.Capacity() < maxBlockCaches {
		return 0
	}
	return maxBlockCaches / cachePerValues
}

// cacheBudget divides memory among growing caches. It is safe for concurrent use.
type cacheBudget struct {
	limit        func() int64 // bytes to which all caches may grow together
	initialLimit func() int64 // bytes for their initial capacities together

	mu     sync.Mutex
	growth map[*growingCache]int64 // bytes that each cache wants beyond its initial capacity
}

// blockCaches is the budget of this process.
var blockCaches = cacheBudget{limit: cacheLimit, initialLimit: initialCacheLimit, growth: map[*growingCache]int64{}}

// cacheLimit returns to how many bytes the growing caches of this process may grow together.
func cacheLimit() int64 {
	return min(maxBlockCaches, initialCacheLimit(), machineMemory()/memoryPerCache)
}

// initialCacheLimit returns how many bytes those caches may take together before they grow. If they
// took most of GOMEMLIMIT, the garbage collector would run all the time.
func initialCacheLimit() int64 {
	return debug.SetMemoryLimit(-1) / memoryPerCache // a negative argument only reads the limit
}

// machineMemory returns the memory limit of the process's cgroup, or else the physical memory.
var machineMemory = sync.OnceValue(func() int64 {
	limit, err := memlimit.ApplyFallback(memlimit.FromCgroup, memlimit.FromSystem)()
	if err != nil {
		return math.MaxInt64
	}
	return int64(min(limit, math.MaxInt64))
})

// resize adapts c to the size of a state's tables, and of their indexes and filters. It ignores a
// nil cache.
func (b *cacheBudget) resize(c *growingCache, tableBytes, indexBytes int64) {
	if c == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.growth[c] = max(tableBytes/statePerCache-c.initial, 0)
	c.extra = max(indexBytes*3/2-c.initial-b.growth[c], 0) // a third is for data blocks
	b.divide()
}

// remove takes c out of the budget, and gives its share of the memory to the other caches.
func (b *cacheBudget) remove(c *growingCache) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.growth, c)
	b.divide()
}

// divide gives each cache the same fraction of its initial capacity, usually all of it, and the
// same fraction of the growth that it wants. The value caches get the rest, or their minimum. The
// extras come last: hot keys gain nothing from those. The caller holds mu.
//
// For example, one store of 200 GiB wants 3,200 MiB. Of a limit of 256 MiB, it gets its initial 32,
// a growth of 192, and 32 for values.
func (b *cacheBudget) divide() {
	var initial, wanted, extra int64
	for c, growth := range b.growth {
		initial += c.initial
		wanted += growth
		extra += c.extra
	}

	initialFraction, grantedFraction := min(float64(b.initialLimit())/float64(max(initial, 1)), 1), 0.0
	available := max(b.limit()-initial, 0)
	forValues := min(b.limit()/cachePerValues, initial, available)
	if wanted > 0 {
		grantedFraction = min(float64(available-forValues)/float64(wanted), 1)
	}
	valueFraction := min(float64(max(available-wanted, forValues))/float64(max(initial, 1)), 1)
	extraFraction := min(float64(max(available-wanted-initial, 0))/float64(max(extra, 1)), 1)

	for c, growth := range b.growth {
		c.SetCapacity(int(initialFraction*float64(c.initial) + grantedFraction*float64(growth) +
			extraFraction*float64(c.extra)))
		c.values.setCapacity(int64(valueFraction * float64(c.initial)))
	}
}
