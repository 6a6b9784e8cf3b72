package raftlog

import "github.com/hashicorp/raft"

// cacheSize is how many of the latest entries are cached in memory, so that replication to in-sync
// followers does not read the log store.
const cacheSize = 128

// withCacheAndChecksums wraps the log store with checksums and a cache, unless the store is in
// memory.
func withCacheAndChecksums(s *Stores) (raft.LogStore, error) {
	if s.InMemory {
		return s.Log, nil
	}
	return newCachedLog(checkedLog{s.Log, s.LogPath})
}

// cachedLog wraps raft.LogCache, which flattens the underlying store's write errors to text.
// cachedLog returns the original errors.
type cachedLog struct {
	*raft.LogCache
	below *writeResult // the store under the cache; it keeps the original error
}

func newCachedLog(store raft.LogStore) (raft.LogStore, error) {
	below := &writeResult{LogStore: store}
	cache, err := raft.NewLogCache(cacheSize, below)
	if err != nil {
		return nil, err
	}
	return cachedLog{cache, below}, nil
}

// StoreLog implements raft.LogStore.
func (c cachedLog) StoreLog(l *raft.Log) error { return c.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore.
func (c cachedLog) StoreLogs(logs []*raft.Log) error {
	if c.LogCache.StoreLogs(logs) != nil {
		return c.below.err // the store's original error, which LogCache flattens to text
	}
	return nil
}

// writeResult remembers the error of the latest write. It needs no lock, because the log has a
// single writer.
type writeResult struct {
	raft.LogStore
	err error
}

// StoreLogs implements raft.LogStore.
func (w *writeResult) StoreLogs(logs []*raft.Log) error {
	w.err = w.LogStore.StoreLogs(logs)
	return w.err
}
