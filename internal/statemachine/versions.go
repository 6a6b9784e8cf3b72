package statemachine

import "github.com/skiffdb/skiff/internal/storage"

// versionCache caches the versions of keys, because goleveldb must read a whole value to get its
// version. The cache is write-through: every write of a key updates the cached entry. So it speeds
// up conditions without affecting their results.
//
// Eviction uses two generations. When the newer generation is full, it replaces the older
// generation.
type versionCache struct {
	limit        int // bytes per generation
	newer, older map[string]keyInfo
	size         int // bytes in newer
}

// keyInfo is the header and the size of a key's value. The version is 0 if the key does not exist.
type keyInfo struct {
	storage.Header
	size int
}

const (
	// versionsLimit is enough for the read sets of several transactions of the default maximum size.
	versionsLimit = 16 << 20
	// versionCost is the memory overhead of a cached key, in bytes.
	versionCost = 80
	// largeValue is the size, in bytes, from which a value is so expensive to read that its version
	// is cached as soon as it is written.
	largeValue = 4 << 10
)

func newVersionCache(limit int) *versionCache {
	return &versionCache{limit: limit, newer: map[string]keyInfo{}}
}

// get looks up a key, and moves a hit in the older generation to the newer generation.
func (v *versionCache) get(key []byte) (info keyInfo, known bool) {
	if info, known = v.newer[string(key)]; known {
		return info, true
	}
	if info, known = v.older[string(key)]; known {
		v.add(key, info)
	}
	return info, known
}

// add caches a key that is not in the newer generation. If that generation is full, it first
// replaces the older generation.
func (v *versionCache) add(key []byte, info keyInfo) {
	v.size += len(key) + versionCost
	if v.size > v.limit {
		v.older = v.newer
		v.newer = map[string]keyInfo{}
		v.size = len(key) + versionCost
	}
	v.newer[string(key)] = info
}

// forget removes a key.
func (v *versionCache) forget(key []byte) {
	delete(v.newer, string(key))
	delete(v.older, string(key))
}

// wrote updates the cached version of a key. It adds an uncached key only if the value is large,
// and so expensive to read back. It must be called for every write of a key.
func (v *versionCache) wrote(key []byte, info keyInfo) {
	if _, known := v.newer[string(key)]; known {
		v.newer[string(key)] = info
	} else if _, known := v.older[string(key)]; known || info.size >= largeValue {
		v.add(key, info)
	}
}
