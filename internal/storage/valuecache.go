package storage

import (
	"bytes"
	"encoding/binary"
	"hash/maphash"
	"sync"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb"
)

const (
	// valueShards is the number of independently locked parts of a valueCache.
	valueShards = 64
	// maxCachedValue limits the size of a cached key and its value together, in bytes.
	maxCachedValue = 4 << 10
	// valueHeader is the size of an entry's two lengths, and valueIndexCost that of its map slot.
	valueHeader    = 2 + 2
	valueIndexCost = 16
)

// valueCache caches the results of [Store.Get], like RocksDB's row cache. Even if all blocks are
// cached, a get in goleveldb searches the memtable and each level, and takes locks that all readers
// share. A hit takes one shard's read lock. The zero value has no capacity.
//
// Invariant: a cached value is goleveldb's current value. The writer removes a batch's keys before
// the batch becomes visible, and a reader adds nothing that it has read during or before a write.
type valueCache struct {
	writes     atomic.Uint64 // twice the number of finished writes, plus one during a write
	shardLimit atomic.Int64  // in bytes
	shards     [valueShards]valueShard
}

// valueShard holds no pointer per entry, so the garbage collector does not scan it. A full shard is
// emptied: frequently read keys return at the cost of one miss each.
type valueShard struct {
	mu      sync.RWMutex
	entries []byte            // key length, value length, key, stored value; repeated
	offsets map[uint32]uint32 // from a key's hash to its place in entries
}

// entryAt returns the key and the stored value at an offset. The caller holds s.mu.
func (s *valueShard) entryAt(offset uint32) (key, stored []byte) {
	entry := s.entries[offset:]
	keySize, storedSize := binary.BigEndian.Uint16(entry), binary.BigEndian.Uint16(entry[2:])
	return entry[valueHeader:][:keySize], entry[valueHeader+keySize:][:storedSize]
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
		if int64(cap(s.entries)) > limit {
			s.entries, s.offsets = nil, nil
		}
		s.mu.Unlock()
	}
}

// get returns a copy of a cached value, and its version.
func (c *valueCache) get(key []byte) (value []byte, version uint64, cached bool) {
	s, hash := c.shardOf(key)
	s.mu.RLock()
	defer s.mu.RUnlock()
	offset, found := s.offsets[hash]
	if !found {
		return nil, 0, false
	}
	cachedKey, stored := s.entryAt(offset)
	if !bytes.Equal(cachedKey, key) {
		return nil, 0, false // another key with the same hash
	}
	return append([]byte{}, stored[versionSize:]...), binary.BigEndian.Uint64(stored), true
}

// add caches a value as goleveldb stores it. writes is c.writes from before the value was read.
func (c *valueCache) add(key, stored []byte, writes uint64) {
	size := valueHeader + len(key) + len(stored)
	if size > maxCachedValue || c.shardLimit.Load() == 0 || len(stored) < versionSize || writes%2 == 1 {
		return
	}
	s, hash := c.shardOf(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	// A write that begins after this check needs the lock to remove the key. So does setCapacity.
	limit := int(c.shardLimit.Load())
	if c.writes.Load() != writes || size > limit {
		return
	}
	if s.offsets == nil {
		s.offsets = map[uint32]uint32{}
	} else if len(s.entries)+size+len(s.offsets)*valueIndexCost > limit {
		s.entries = s.entries[:0]
		clear(s.offsets)
	}
	if needed := len(s.entries) + size; needed > cap(s.entries) { // append could exceed the limit
		s.entries = append(make([]byte, 0, min(2*needed, limit)), s.entries...)
	}
	s.offsets[hash] = uint32(len(s.entries))
	s.entries = binary.BigEndian.AppendUint16(s.entries, uint16(len(key)))
	s.entries = binary.BigEndian.AppendUint16(s.entries, uint16(len(stored)))
	s.entries = append(append(s.entries, key...), stored...)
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
	delete(s.offsets, hash)
	s.mu.Unlock()
}
