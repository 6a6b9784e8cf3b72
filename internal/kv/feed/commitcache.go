package feed

import (
	"cmp"
	"slices"
)

// maxCacheBytes is the size of a log scanner's commit cache, in bytes. Watchers read older commits
// from the log.
const maxCacheBytes = 16 << 20

// commitCache holds the changes of the latest log entries that a [logScanner] has read, so that its
// watchers need not read them again. The zero value is empty.
type commitCache struct {
	commits []*Commit // ascending
	bytes   int
}

// add appends a commit, and evicts the oldest commits beyond maxCacheBytes. It always keeps the
// newest commit.
func (cache *commitCache) add(c *Commit) {
	cache.commits = append(cache.commits, c)
	cache.bytes += c.Size()
	for cache.bytes > maxCacheBytes && len(cache.commits) > 1 {
		cache.bytes -= cache.commits[0].Size()
		cache.commits[0] = nil
		cache.commits = cache.commits[1:]
	}
}

// get returns the commit at a log index, or nil if it is not cached.
func (cache *commitCache) get(index uint64) *Commit {
	i, found := slices.BinarySearchFunc(cache.commits, index, func(c *Commit, index uint64) int {
		return cmp.Compare(c.Index, index)
	})
	if !found {
		return nil
	}
	return cache.commits[i]
}
