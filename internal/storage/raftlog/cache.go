package raftlog

import (
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// cacheSize is how many of the latest entries are cached. That many batches can have 2 GiB. The
// cache stays below about Retention.Grown only because each compaction empties it.
const cacheSize = 128

// cachedLog keeps the latest entries in memory, so that replication to in-sync followers does not
// read the log store. raft.LogCache does not serve here: it flattens the store's errors to text, and
// cannot be emptied without deleting entries.
type cachedLog struct {
	raft.LogStore
	ring [cacheSize]atomic.Pointer[raft.Log] // by index, modulo cacheSize
}

// GetLog implements raft.LogStore.
func (c *cachedLog) GetLog(index uint64, entry *raft.Log) error {
	cached := c.ring[index%cacheSize].Load()
	if cached == nil || cached.Index != index {
		return c.LogStore.GetLog(index, entry)
	}

	*entry = *cached
	return nil
}

// StoreLog implements raft.LogStore.
func (c *cachedLog) StoreLog(entry *raft.Log) error { return c.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements raft.LogStore.
func (c *cachedLog) StoreLogs(logs []*raft.Log) error {
	if err := c.LogStore.StoreLogs(logs); err != nil {
		return err
	}

	for _, entry := range logs {
		c.ring[entry.Index%cacheSize].Store(entry)
	}
	return nil
}

// DeleteRange implements raft.LogStore.
func (c *cachedLog) DeleteRange(first, last uint64) error {
	c.empty()
	return c.LogStore.DeleteRange(first, last)
}

// empty drops all entries from the cache. The log store keeps them.
func (c *cachedLog) empty() {
	for i := range c.ring {
		c.ring[i].Store(nil)
	}
}
