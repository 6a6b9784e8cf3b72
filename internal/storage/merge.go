package storage

import (
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"
)

// A read has to ask the filter of each table of level 0. goleveldb merges a table into level 1 after some
// hundred reads that asked more than one, and beside writes that rewrites the first level after each flush, which
// can cost far more than the reads save. So that is off (see options), and the store merges level 0 itself, if the
// reads until the next flush are going to pay for it: a store that is mostly read has no tables in level 0.
const (
	// readPays is how many bytes of tables may be compacted for each read and each table that it asks.
	readPays = 32
	// readsPerLook is how many reads there are between two looks at level 0.
	readsPerLook = 1 << 13
)

// merging is what the store knows of its reads and writes since the last look at level 0.
type merging struct {
	reads   atomic.Uint64
	written atomic.Int64 // bytes
	busy    atomic.Bool  // a look has not ended
}

// look counts a read. The caller keeps the store open.
func (s *Store) look() {
	if s.merging.reads.Add(1)%readsPerLook == 0 && s.merging.busy.CompareAndSwap(false, true) {
		s.background.Go(func() {
			defer s.merging.busy.Store(false)
			blockCaches.resize(s.blocks, s.Size())
			s.mergeIfReadsPay()
		})
	}
}

func (s *Store) mergeIfReadsPay() {
	written := s.merging.written.Swap(0)
	var stats leveldb.DBStats
	if s.Stats(&stats) != nil || len(stats.LevelTablesCounts) == 0 || stats.LevelTablesCounts[0] == 0 {
		return
	}
	readsPerFlush := readsPerLook * float64(s.pace.buffer) / float64(max(written, 1))
	// Of the levels below the first, one table is compacted, with those that it overlaps in the next.
	price := stats.LevelSizes[:min(2, len(stats.LevelSizes))].Sum() + int64(max(len(stats.LevelSizes)-2, 0))*(levelRatio+1)*tableSize
	if readsPerFlush*float64(stats.LevelTablesCounts[0])*readPays < float64(price) {
		return
	}
	_ = s.mergeLevel0() // OnFailure reports an error
}

// mergeLevel0 compacts level 0 into level 1, in one pass.
//
// goleveldb repeats a manual compaction until no table of level 0 overlaps its range. So the range
// is a key that sorts before all others, and that only the next flush has. The second deletion
// makes that table span keyApplied, so that it overlaps all other tables of level 0.
func (s *Store) mergeLevel0() error {
	var b Batch
	b.b.Delete(keyFirst)
	b.b.Delete(keyLast)
	if err := s.enter(); err != nil {
		return err
	}
	err := s.write(&b, nil)
	s.mu.RUnlock()
	if err != nil {
		return err
	}
	return s.compact(util.Range{Start: keyFirst, Limit: keyFirst})
}

// keyFirst and keyLast enclose the system keys. They never have a value.
var keyFirst, keyLast = systemKey(""), systemKey("\xff")
