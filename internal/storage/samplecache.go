package storage

import (
	"sync"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb"
)

// sampleCache keeps the samples of each table for as long as the table exists. Sampling reads whole
// values, and reads them again to see whether they are current. With large values, that is twice
// the table.
//
// A table never changes, and a live entry becomes garbage only by a write of its key. So the writer
// counts the writes of the sampled keys, and no survey has to read a table again. The cache takes
// about 150 bytes and a key for each sample: 1 MB for 12 GiB of tables.
//
// Invariant: surveys read each table at most once after the store was opened. So they read in
// proportion to the bytes written, however often they run.
type sampleCache struct {
	bytesRead atomic.Uint64 // bytes that surveys have read from the table files, past goleveldb

	surveying sync.Mutex // held during a survey; guards tables
	tables    map[tableID][]sample

	mu     sync.Mutex // guards writes; the writer takes it, so it is never held during I/O
	writes writeCounts
}

// refresh forgets all tables but the given ones, and marks the samples whose keys have been written
// as garbage. The caller holds surveying.
func (c *sampleCache) refresh(tables []Table) {
	kept, writes := map[tableID][]sample{}, writeCounts{}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, t := range tables {
		samples := c.tables[t.id()]
		for i := range samples {
			entry := &samples[i]
			entry.table = t // it may have moved to another level
			entry.garbage = entry.garbage || c.writes[entry.key] != entry.writes
			if !entry.garbage {
				writes[entry.key] = entry.writes
			}
		}
		kept[t.id()] = samples
	}
	c.tables, c.writes = kept, writes
}

// watch starts to count the writes of a key, and returns the count so far. The caller holds
// surveying, and has called refresh.
func (c *sampleCache) watch(key string) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	count := c.writes[key]
	c.writes[key] = count // adds a new key
	return count
}

// recordWrites counts the writes of watched keys in a batch, which must be visible already. If a
// survey samples the batch's own entry in between, the worst result is a needless compaction.
func (c *sampleCache) recordWrites(b *leveldb.Batch) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.writes) > 0 {
		_ = b.Replay(c.writes) // cannot fail: the batch was written
	}
}

// writeCounts counts the puts and deletions of the keys that it contains. It implements
// leveldb.BatchReplay.
type writeCounts map[string]uint64

func (w writeCounts) Put(key, _ []byte) { w.Delete(key) }

func (w writeCounts) Delete(key []byte) {
	if _, watched := w[string(key)]; watched {
		w[string(key)]++
	}
}
