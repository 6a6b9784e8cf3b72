package storage

import (
	"iter"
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

	// The writer takes mu, so a survey holds it only for constant time. Changing the map requires
	// both mu and surveying, and reading it requires either. The counters need no lock.
	mu     sync.Mutex
	writes writeCounts
}

// refresh forgets all tables but the given ones, and marks the samples whose keys have been written
// as garbage. The caller holds surveying.
//
// The old and the new map share their counters. So the next refresh sees a write that this one has
// missed.
func (c *sampleCache) refresh(tables iter.Seq[Table]) {
	kept := make(map[tableID][]sample, len(c.tables))
	writes := make(writeCounts, len(c.writes))
	for t := range tables {
		samples := c.tables[t.id()]
		for i := range samples {
			entry := &samples[i]
			entry.table = t // it may have moved to another level
			entry.garbage = entry.garbage || c.writes[entry.key].Load() != entry.writes
			if !entry.garbage {
				writes[entry.key] = c.writes[entry.key]
			}
		}
		kept[t.id()] = samples
	}
	c.tables = kept
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writes = writes
}

// watch starts to count the writes of a key, and returns the count so far. The caller holds
// surveying, and has called refresh.
func (c *sampleCache) watch(key string) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.writes[key] == nil {
		c.writes[key] = new(atomic.Uint64)
	}
	return c.writes[key].Load()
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
type writeCounts map[string]*atomic.Uint64

func (w writeCounts) Put(key, _ []byte) { w.Delete(key) }

func (w writeCounts) Delete(key []byte) {
	if count, watched := w[string(key)]; watched {
		count.Add(1)
	}
}
