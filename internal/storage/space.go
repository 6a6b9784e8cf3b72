package storage

import (
	"errors"
	"fmt"
	"slices"
	"syscall"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// DiskUsage returns the size in bytes of the tables plus the journals, which will be flushed to
// tables.
func (s *Store) DiskUsage() int64 { return s.Size() + s.Unflushed() }

// Unflushed returns the size of the journals whose memtables are not flushed yet, in bytes.
func (s *Store) Unflushed() int64 { return s.unflushed.total() }

// CompactionSpace returns the free space, in bytes, that the largest step of a compaction needs. It
// returns 0 if the store is closed.
//
// goleveldb compacts level by level, and removes the input of each step when its output is
// complete. The first step merges all of level 0 into level 1. Each later step merges a table's
// worth of bytes with the tables that they overlap in the next level. Compactions split their output
// so that a table overlaps about levelRatio tables, however small it is.
func (s *Store) CompactionSpace() int64 {
	var stats leveldb.DBStats
	if s.Stats(&stats) != nil {
		return 0
	}
	upperLevels := stats.LevelSizes[:min(firstDeepLevel, len(stats.LevelSizes))].Sum()
	// Values can compress worse beside new neighbors. The first step needs a margin for that, because
	// it flushes the memtable, after which goleveldb may insist on the merge at each start.
	return s.largestStep(upperLevels+upperLevels/4, stats.LevelSizes.Sum())
}

// largestStep is [Store.CompactionSpace] for a given output of the first step, and size of all levels.
func (s *Store) largestStep(firstStep, allLevels int64) int64 {
	// A range can span the boundary between two small tables. Each overlaps up to levelRatio+1
	// tables. One more stands for their own bytes, and one is a margin.
	laterStep := min(allLevels, (2*(levelRatio+1)+2)*s.tableSize)
	return max(firstStep, laterStep)
}

// A step can exceed [Store.CompactionSpace] if a wide range has more than two small tables. If that
// fills the disk, the node stops. It must not run into the same compaction after each restart. So
// the store leaves a marker, and asks for more space until a compaction has succeeded, or the disk
// has had that much.

// overrunMarker is an empty file, which needs no free block. goleveldb ignores it.
var overrunMarker = storage.FileDesc{Type: storage.TypeTemp}

// overrunFactor covers a step with six small tables, where largestStep expects two.
const overrunFactor = 3

// withCaution returns the free space that a compaction requires, given an estimate.
func (s *Store) withCaution(bytes int64) int64 {
	if s.overrun.Load() {
		return overrunFactor * bytes
	}
	return bytes
}

// loadOverrun looks for the marker of an earlier run.
func (s *Store) loadOverrun() {
	fds, _ := s.files.List(storage.TypeTemp) // goleveldb has just listed the files
	s.overrun.Store(slices.Contains(fds, overrunMarker))
}

// recordOverrun creates or removes the marker, by the result of a manual compaction. It ignores
// errors: a missing marker costs one more stop, and a leftover one goes after the next start.
func (s *Store) recordOverrun(result error) {
	switch {
	case result == nil && s.overrun.Swap(false):
		_ = s.files.Remove(overrunMarker)
	case result != nil && errors.Is(s.failure.get(), syscall.ENOSPC) && !s.overrun.Swap(true):
		if file, err := s.files.Create(overrunMarker); err == nil {
			_ = file.Close()
		}
	}
}

// expireOverrun removes the marker once the disk has the space that it asks for. That is more than
// the reserve. So if the marker stayed until the disk is full again, deletions would free nothing.
func (s *Store) expireOverrun() {
	if s.overrun.Load() && s.failure.get() == nil && s.checkSpace() == nil && s.rlockIfOpen() == nil {
		defer s.mu.RUnlock()
		s.recordOverrun(nil)
	}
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

	if need := s.withCaution(s.CompactionSpace()) + s.Unflushed(); need > free && !s.Closed() {
		caution := ""
		if s.overrun.Load() {
			caution = fmt.Sprintf("; that need is tripled, because the disk once filled up during a compaction: "+
				"if another program did that, remove %v there, and restart the node", overrunMarker)
		}
		return fmt.Errorf("%w: one step of the compaction needs up to %d MiB in %s, which has %d MiB free; "+
			"retry when background compactions have finished, close open snapshots and iterators, lower --trailing-bytes, "+
			"or free other space on that disk%s", errs.ErrNoSpace, need>>20+1, s.path, free>>20, caution)
	}
	return nil
}

// makeSpace drops the obsolete values of levels 0 and 1, if checkSpace fails only because of them.
//
// checkSpace assumes that a compaction writes as much as it reads. So it would refuse for good the
// compaction that frees the space, after a lagging node has applied many deletions at once.
//
// Invariant: the merge starts only if its measured output fits, never on an estimate alone.
//
// For example, levels 0 and 1 have all 80 MiB of a store, and 50 MiB are free. checkSpace asks for
// 100. The samples show 64 MiB of garbage, so at least 44 are dropped, and at most 36 are written.
// That fits, so a dry run follows. It measures 16 MiB, and the merge needs about 18 with its margin.
func (s *Store) makeSpace() error {
	if s.checkSpace() == nil {
		return nil
	}

	unflushed := s.Unflushed() // before the survey, so that a flush in between is not missed
	v, err := s.survey(0)
	upperLevels, allLevels, dropped := v.mergeSizes()

	fits := func(output int64) bool {
		free, _ := s.free()
		need := s.withCaution(s.largestStep(output, allLevels-upperLevels+output)) + unflushed
		// An open snapshot may pin the obsolete values. One that is opened after the dry run cannot.
		return need <= free && len(openViews[*Snapshot](s)) == 0
	}

	// The cached samples spare a node that stays full a dry run in each round. The scrub reports a
	// table that is unreadable.
	if complete := err == nil; !complete || dropped <= 0 || !fits(upperLevels-dropped) {
		return nil
	}

	free, _ := s.free()
	merge, err := s.dryRunMerge(free)
	if err != nil || !fits(merge.size+merge.margin()) {
		return nil //nolint:nilerr // checkSpace gives the reason
	}

	// Extend level 0 past the last key, so that the merge includes each table of level 1. That key
	// itself could have a large value, and there is no space for another copy.
	if err := s.rewrite(append(merge.lastKey, 0)); err != nil {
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
