package storage

import (
	"fmt"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// DiskUsage returns the size in bytes of the tables plus the current journal, which will be flushed
// to a table.
func (s *Store) DiskUsage() int64 { return s.Size() + s.Unflushed() }

// Unflushed returns the size of the current journal, in bytes.
func (s *Store) Unflushed() int64 { return s.unflushed.Load() }

// CompactionSpace returns the free space, in bytes, that the largest step of a compaction needs. It
// returns 0 if the store is closed.
//
// goleveldb compacts level by level, and removes the input of each step when its output is
// complete. The first step merges all of level 0 into level 1. Each later step merges one table
// with the tables that it overlaps in the next level. Compactions split their output so that a
// table overlaps about levelRatio tables.
func (s *Store) CompactionSpace() int64 {
	if s.rlockIfOpen() != nil {
		return 0
	}
	defer s.mu.RUnlock()
	need, _ := s.compactionSpace() // it fails only if the store is closed
	return need
}

// compactionSpace implements [Store.CompactionSpace]. The caller keeps the store open.
func (s *Store) compactionSpace() (int64, error) {
	var stats leveldb.DBStats
	if err := s.db.Stats(&stats); err != nil {
		return 0, err
	}
	firstStep := stats.LevelSizes[:min(2, len(stats.LevelSizes))].Sum() // levels 0 and 1
	// One table, the about levelRatio tables that it overlaps, and two more as a margin.
	laterStep := min(stats.LevelSizes.Sum(), (levelRatio+3)*s.tableSize)
	return max(firstStep, laterStep), nil
}

// nearlyFull reports whether the free space is less than twice what a compaction needs.
func (s *Store) nearlyFull() bool {
	free, known := s.free()
	return known && free < 2*(s.CompactionSpace()+s.Unflushed())
}

// checkSpace returns an [errs.ErrNoSpace] unless the largest step of a manual compaction fits on
// the disk. A failed write would stop the node.
func (s *Store) checkSpace() error {
	free, known := s.free()
	if !known {
		return nil
	}
	need, err := s.compactionSpace()
	need += s.Unflushed()
	if err == nil && need > free {
		return fmt.Errorf("%w: one step of the compaction needs up to %d MiB in %s, which has %d MiB free; "+
			"retry when background compactions have finished, close open snapshots and iterators, lower --trailing-bytes, "+
			"or free other space on that disk", errs.ErrNoSpace, need>>20+1, s.path, free>>20)
	}
	return err
}
