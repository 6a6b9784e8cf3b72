package storage

import (
	"bytes"
	"encoding/binary"
	"hash/maphash"
	"maps"
	"math"
	"sync"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb"
)

const (
	// valueShards is the number of independently locked parts of a valueCache.
	valueShards = 64
	// maxCachedValue limits the size of a cached key and its value together, in bytes.
	maxCachedValue = 4 << 10
	// maxCachedPlain replaces maxCachedValue for a compressed value, whose plain form the block cache
	// lacks. An entry's lengths have 16 bits.
	maxCachedPlain = math.MaxUint16
	// valueHeader is the size of an entry's two lengths.
	valueHeader = 2 + 2
	// valueIndexCost is the memory that an entry takes in the map. A slot has a little over 9 bytes,
	// and only a third of the slots are in use after deletions have made a map grow.
	valueIndexCost = 28
	// valueUsed is set in the offset of an entry that was read since the hand last passed it.
	valueUsed = 1 << 31
)

// valueCache caches the results of [Store.Get], like RocksDB's row cache. Even if all blocks are
// cached, a get in goleveldb searches the memtable and each level, and takes locks that all readers
// share. A hit takes one shard's read lock. The zero value has no capacity.
//
// Invariant: a cached value is goleveldb's current value. The writer removes a batch's keys before
// the batch becomes visible, and a reader adds nothing that it has read during or before a write.
// A snapshot shares the cache until the next write begins; see [Snapshot.isCurrent].
type valueCache struct {
	writes     atomic.Uint64 // twice the number of finished writes, plus one during a write
	shardLimit atomic.Int64  // in bytes
	shards     [valueShards]valueShard
}

// valueShard holds no pointer per entry, so the garbage collector does not scan it. Eviction is
// CLOCK: a gap travels through the entries. New ones are written at its start. At its end, the hand
// drops old ones, or moves them to the start if they were used.
//
//	| new and kept entries | free | older entries | free |
//	0                     gap    hand            len    cap
type valueShard struct {
	mu      sync.RWMutex
	entries []byte            // key length, value length, key, header, plain value; repeated
	offsets map[uint32]uint32 // from a key's hash to its place in entries

	gap, hand int // entries[gap:hand] is free
	live      int // bytes of the entries that offsets points to
}

// memory returns the bytes that count against the shard's limit. The caller holds s.mu.
func (s *valueShard) memory() int { return cap(s.entries) + len(s.offsets)*valueIndexCost }

// entryAt returns the key and the stored value at an offset. The caller holds s.mu.
func (s *valueShard) entryAt(offset uint32) (key, stored []byte) {
	entry := s.entries[offset&^valueUsed:]
	keySize, storedSize := binary.BigEndian.Uint16(entry), binary.BigEndian.Uint16(entry[2:])
	return entry[valueHeader:][:keySize], entry[valueHeader+keySize:][:storedSize]
}

// remove forgets the entry with a hash. Its bytes stay until the hand passes. The caller holds s.mu.
func (s *valueShard) remove(hash uint32) {
	if offset, found := s.offsets[hash]; found {
		key, stored := s.entryAt(offset)
		s.live -= valueHeader + len(key) + len(stored)
		delete(s.offsets, hash)
	}
}

var valueSeed = maphash.MakeSeed()

func (c *valueCache) shardOf(key []byte) (_ *valueShard, hash uint32) {
	h := maphash.Bytes(valueSeed, key)
	return &c.shards[h%valueShards], uint32(h >> 32)
}

// setCapacity sets the size limit in bytes, and frees the shards that exceed it.
func (c *valueCache) setCapacity(bytes int64) {
	limit := bytes / valueShards
	if c.shardLimit.Swap(limit) <= limit {
		return
	}
	for i := range c.shards {
		s := &c.shards[i]
		s.mu.Lock()
		if int64(s.memory()) > limit {
			s.entries, s.offsets, s.gap, s.hand, s.live = nil, nil, 0, 0, 0
		}
		s.mu.Unlock()
	}
}

// get returns a copy of a cached value, and its header.
func (c *valueCache) get(key []byte) (value []byte, header Header, cached bool) {
	s, hash := c.shardOf(key)
	s.mu.RLock()
	offset, found := s.offsets[hash]
	if found {
		// Another key may have the same hash.
		if cachedKey, stored := s.entryAt(offset); bytes.Equal(cachedKey, key) {
			value, header = cutHeader(stored)
			value, cached = append([]byte{}, value...), true
		}
	}
	s.mu.RUnlock()
	if cached && offset&valueUsed == 0 && s.mu.TryLock() { // otherwise a later hit marks it
		if offset, found := s.offsets[hash]; found {
			s.offsets[hash] = offset | valueUsed
		}
		s.mu.Unlock()
	}
	return value, header, cached
}

// add caches a copy of a plain value. writes is c.writes from before the value was read.
func (c *valueCache) add(key, value []byte, h Header, writes uint64) {
	maxSize := maxCachedValue
	if h.Compressed {
		maxSize = maxCachedPlain
	}
	storedSize := h.Size() + len(value)
	size := valueHeader + len(key) + storedSize
	if size > maxSize || c.shardLimit.Load() == 0 || writes%2 == 1 {
		return
	}

	s, hash := c.shardOf(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	// A write that begins after this check needs the lock to remove the key. So does setCapacity.
	limit := int(c.shardLimit.Load())
	if c.writes.Load() != writes || size+valueIndexCost > limit/2 {
		return
	}
	s.remove(hash) // another reader may have added it
	c.makeRoom(s, size, limit)
	s.live += size
	s.offsets[hash] = uint32(s.gap)
	filled := binary.BigEndian.AppendUint16(s.entries[:s.gap], uint16(len(key)))
	filled = binary.BigEndian.AppendUint16(filled, uint16(storedSize))
	s.gap = len(h.AppendValue(append(filled, key...), value))
}

// makeRoom widens a shard's gap to size bytes, and leaves memory for one more entry in its map.
// Both together take at most half of limit. The caller holds s.mu.
func (c *valueCache) makeRoom(s *valueShard, size, limit int) {
	for {
		mapFits := s.memory()+valueIndexCost <= limit
		switch {
		case mapFits && s.gap+size <= s.hand:
			return
		case s.hand < len(s.entries):
			// In a shard that is less than half full, dropping the removed entries is enough.
			needed := s.live + size + (len(s.offsets)+1)*valueIndexCost
			c.advanceHand(s, !mapFits || needed > limit/2)
		case mapFits && s.gap+size <= cap(s.entries):
			s.hand = s.gap + size
			s.entries = s.entries[:s.hand]
		default:
			s.endRound(size, limit)
		}
	}
}

// endRound resizes a shard whose hand has passed all entries, before one of size bytes is added.
// Unless the shard has grown by much, the hand returns to the start. The caller holds s.mu.
//
// The entries get twice their live bytes, but at most their share of limit. For example, entries of
// 28 bytes need as much for the map, so their share is half. For 252 bytes it is nine tenths.
func (s *valueShard) endRound(size, limit int) {
	live, mapBytes := s.live+size, (len(s.offsets)+1)*valueIndexCost
	share := int(int64(limit) * int64(live) / int64(live+mapBytes))
	capacity := max(s.gap, min(2*live, share, limit-mapBytes))
	hasGrown := capacity > cap(s.entries)+cap(s.entries)/16
	offsets := make(map[uint32]uint32, len(s.offsets)) // a map never shrinks
	maps.Copy(offsets, s.offsets)
	s.entries, s.offsets = append(make([]byte, 0, capacity), s.entries[:s.gap]...), offsets
	if !hasGrown {
		s.gap = 0
	}
	s.hand = s.gap
}

// advanceHand moves the entry after the gap before the gap. It drops a removed entry instead, and
// with evict also an unused one. The caller holds s.mu.
func (c *valueCache) advanceHand(s *valueShard, evict bool) {
	at := uint32(s.hand)
	key, stored := s.entryAt(at)
	s.hand += valueHeader + len(key) + len(stored)
	_, hash := c.shardOf(key)
	switch offset, found := s.offsets[hash]; {
	case !found || offset&^valueUsed != at: // removed
	case evict && offset&valueUsed == 0:
		s.live -= s.hand - int(at)
		delete(s.offsets, hash)
	default:
		s.offsets[hash] = uint32(s.gap)
		s.gap += copy(s.entries[s.gap:], s.entries[at:s.hand])
	}
}

// beginWrite removes the keys of a batch that is about to be written. Nothing is added until
// endWrite. Only one write may be in progress.
func (c *valueCache) beginWrite(b *leveldb.Batch) {
	c.writes.Add(1)
	_ = b.Replay(c) // never fails
}

func (c *valueCache) endWrite() { c.writes.Add(1) }

// Put implements leveldb.BatchReplay. It removes the key.
func (c *valueCache) Put(key, _ []byte) { c.Delete(key) }

// Delete implements leveldb.BatchReplay.
func (c *valueCache) Delete(key []byte) {
	s, hash := c.shardOf(key)
	s.mu.Lock()
	s.remove(hash)
	s.mu.Unlock()
}
