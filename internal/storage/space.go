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
	var stats leveldb.DBStats
	if s.Stats(&stats) != nil {
		return 0
	}
	return s.largestStep(stats.LevelSizes[:min(firstDeepLevel, len(stats.LevelSizes))].Sum(), stats.LevelSizes.Sum())
}

// largestStep is [Store.CompactionSpace] for given sizes of levels 0 and 1, and of all levels.
func (s *Store) largestStep(upperLevels, allLevels int64) int64 {
	// One table, the about levelRatio tables that it overlaps, and two more as a margin.
	laterStep := min(allLevels, (levelRatio+3)*s.tableSize)
	return max(upperLevels, laterStep)
}

// nearlyFull reports whether the free space is less than twice what a compaction needs.
func (s *Store) nearlyFull() bool {
	free, known := s.free()
	return known && free < 2*(s.CompactionSpace()+s.Unflushed())
}

// checkSpace returns an [errs.ErrNoSpace] unless the largest step of a manual compaction fits on
// the disk. A failed write would stop the node, so each compaction and rewrite needs this check.
func (s *Store) checkSpace() error {
	free, known := s.free()
	if !known {
		return nil
	}
	if need := s.CompactionSpace() + s.Unflushed(); need > free && !s.Closed() {
		return fmt.Errorf("%w: one step of the compaction needs up to %d MiB in %s, which has %d MiB free; "+
			"retry when background compactions have finished, close open snapshots and iterators, lower --trailing-bytes, "+
			"or free other space on that disk", errs.ErrNoSpace, need>>20+1, s.path, free>>20)
	}
	return nil
}

// makeSpace drops the obsolete values of levels 0 and 1, if checkSpace fails only because of them.
//
// checkSpace assumes that a compaction writes as much as it reads. So it would refuse for good the
// compaction that frees the space, after a lagging node has applied many deletions at once.
func (s *Store) makeSpace() error {
	if s.checkSpace() == nil {
		return nil
	}
	unflushed := s.Unflushed() // before the survey, so that a flush in between is not missed
	v, err := s.survey(0)
	complete := err == nil && len(v) > 0 // the scrub reports a table that is unreadable
	// An open snapshot may pin the obsolete values. One that is opened after the survey cannot.
	if !complete || len(openViews[*Snapshot](s)) > 0 {
		return nil
	}
	upperLevels, allLevels, dropped := v.mergeSizes()
	if free, _ := s.free(); dropped <= 0 || s.largestStep(upperLevels-dropped, allLevels-dropped)+unflushed > free {
		return nil
	}
	// Extend level 0 past the last sample, so that the merge includes each table of level 1. The
	// sample's own key could have a large value, and there is no space for another copy.
	if err := s.rewrite([]byte(v[len(v)-1].key + "\x00")); err != nil {
		return err
	}
	return s.mergeLevel0()
}

// mergeSizes returns the bytes of levels 0 and 1, the bytes of all levels, and a low estimate of
// the bytes that [Store.mergeLevel0] drops. It may keep the tombstones, for the deeper levels.
func (v survey) mergeSizes() (upperLevels, allLevels, dropped int64) {
	for _, entry := range v {
		allLevels += entry.bytes
		if entry.table.Level < firstDeepLevel {
			upperLevels += entry.bytes
			if entry.garbage && !entry.tombstone {
				dropped += entry.bytes
			}
		}
	}
	samplingError := upperLevels / 4 // over three standard deviations, with 50 samples
	return upperLevels, allLevels, dropped - samplingError
}
