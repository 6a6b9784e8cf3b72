package storage

import (
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"
)

// Every read checks the Bloom filter of each table in level 0. goleveldb's seek compaction merges a
// table into level 1 after a few hundred reads that checked more than one table. Under write load
// that rewrites level 1 after every flush, which can cost far more than the reads save. So seek
// compaction is disabled (see effectiveOptions). Instead, the store merges level 0 itself if enough
// reads are expected before the next flush. A read-mostly store thus has no tables in level 0.
const (
	// bytesPerRead is the compaction budget: how many bytes of tables may be compacted for each
	// read and each table that the read checks.
	bytesPerRead = 32
	// readsPerCheck is the number of reads between two checks of level 0.
	readsPerCheck = 1 << 13
)

// readStats counts reads and writes, to decide whether merging level 0 is worthwhile.
type readStats struct {
	reads   atomic.Uint64
	written atomic.Int64 // bytes since the last check
	busy    atomic.Bool  // a check is running
}

// countRead counts a read, and every readsPerCheck reads resizes the block cache and checks level 0.
// The caller must keep the store open.
func (s *Store) countRead() {
	if s.readStats.reads.Add(1)%readsPerCheck == 0 && s.readStats.busy.CompareAndSwap(false, true) {
		s.background.Go(func() {
			defer s.readStats.busy.Store(false)
			blockCaches.resize(s.blockCache, s.Size(), s.indexBytes.Load())
			s.maybeMergeLevel0()
		})
	}
}

// maybeMergeLevel0 merges level 0 into level 1 if the reads that are expected before the next flush
// would save more than the merge costs.
func (s *Store) maybeMergeLevel0() {
	written := s.readStats.written.Swap(0)
	var stats leveldb.DBStats
	if s.Stats(&stats) != nil || len(stats.LevelTablesCounts) == 0 || stats.LevelTablesCounts[0] == 0 {
		return
	}
	// Extrapolate the reads per written byte, since the last check, to a full write buffer.
	readsPerFlush := readsPerCheck * float64(s.throttle.buffer) / float64(max(written, 1))
	// The merge rewrites levels 0 and 1. In each deeper level it compacts one table, together with
	// the tables that it overlaps in the next level.
	upperLevelBytes := stats.LevelSizes[:min(2, len(stats.LevelSizes))].Sum()
	deeperLevels := int64(max(len(stats.LevelSizes)-2, 0))
	cost := upperLevelBytes + deeperLevels*(levelRatio+1)*tableSize
	budget := readsPerFlush * float64(stats.LevelTablesCounts[0]) * bytesPerRead
	if budget < float64(cost) || s.checkSpace() != nil {
		return
	}
	_ = s.mergeLevel0() // OnFailure reports an error
}

// mergeLevel0 compacts level 0 into level 1, in one pass. The caller has checked the free space.
//
// goleveldb repeats a manual compaction until no table in level 0 overlaps its range. So the range
// is just keyFirst, which sorts before all other keys, and which only the next flushed table
// contains. Deleting keyLast too makes that table span keyApplied, so that it overlaps all other
// tables in level 0, and pulls them into the compaction.
func (s *Store) mergeLevel0() error {
	var b Batch
	b.b.Delete(keyFirst)
	b.b.Delete(keyLast)
	if err := s.rlockIfOpen(); err != nil {
		return err
	}
	err := s.write(&b, nil)
	s.mu.RUnlock()
	if err != nil {
		return err
	}
	return s.compact(util.Range{Start: keyFirst, Limit: keyFirst})
}

// keyFirst and keyLast sort before and after all other system keys. They never have a value.
var keyFirst, keyLast = systemKey(""), systemKey("\xff")
