package storage

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// An iterator has to skip over tombstones until goleveldb compacts the tables that contain them,
// and goleveldb schedules compactions by size only. A queue, whose first key is read repeatedly,
// would get slower with every job that is deleted. So the store "sweeps": it compacts ranges with
// many tombstones itself, in the background. The sweep keeps iterators fast if the deleted values
// are small. reclaim.go removes large ones, and bounds the disk space.
const (
	// bytesPerDeletion is the compaction budget: how many bytes of tables may be compacted for each
	// tombstone.
	bytesPerDeletion = 4 << 10
	// minDeletions is the number of tombstones that starts a sweep. An iterator skips that many in
	// about a millisecond, so fewer are not worth a compaction.
	minDeletions = 4096
	// maxDeletionKeys limits the size of the sample of deleted keys.
	maxDeletionKeys = 1 << 14
	// deletionGroup is how many adjacent sampled keys rangesToSweep evaluates together.
	deletionGroup = 64
	// sweepPauseFactor is the pause after a compaction, as a multiple of its duration.
	sweepPauseFactor = 4
	// sweepInterval is the time between checks for ranges that are worth compacting.
	sweepInterval = 2 * time.Second
	// pollInterval is how often a compaction that waits checks whether it may continue.
	pollInterval = 200 * time.Millisecond
)

// deletionSample is a sample of the keys that were deleted since the last sweep, a background
// compaction of ranges with many tombstones. When the sample is full, every second key is dropped
// and the stride doubles.
type deletionSample struct {
	mu       sync.Mutex
	keys     []string // every stride-th deleted key
	stride   int      // number of deletions that each sampled key stands for; 0 means 1
	skipped  int      // deletions since the last sampled key
	sweeping bool     // a sweep goroutine is running

	count atomic.Uint64 // deletions since the store was opened, except of system keys
}

// recordDeletions samples the deletions of a written batch. Once there are enough, it starts a
// sweep, which compacts their tombstones away in the background.
func (s *Store) recordDeletions(b *leveldb.Batch) {
	d := &s.deletions
	d.mu.Lock()
	defer d.mu.Unlock()
	_ = b.Replay((*deletionCollector)(d)) // cannot fail: the batch was written
	if !d.sweeping && len(d.keys)*d.stride >= minDeletions {
		d.sweeping = true
		s.background.Go(s.sweep)
	}
}

// deletionCollector implements leveldb.BatchReplay. It adds the keys that a batch deletes to the
// sample.
type deletionCollector deletionSample

func (*deletionCollector) Put(_, _ []byte) {}

// Delete counts a deleted key, and adds every stride-th key to the sample. It ignores system keys.
func (d *deletionCollector) Delete(key []byte) {
	if keyspace.IsSystem(key) {
		return
	}

	d.count.Add(1)
	d.stride = max(d.stride, 1)
	d.skipped++
	if d.skipped < d.stride {
		return
	}

	d.skipped = 0
	d.keys = append(d.keys, string(key))
	if len(d.keys) == maxDeletionKeys { // full: halve the sample and the sampling rate
		d.keys = dropEverySecond(d.keys)
		d.stride *= 2
	}
}

// dropEverySecond halves a sample in place.
func dropEverySecond(keys []string) []string {
	for i := range len(keys) / 2 {
		keys[i] = keys[2*i]
	}
	return keys[:len(keys)/2]
}

// take returns the sample and clears it. It returns nothing if more than half of the deletions
// happened after the oldest open snapshot was opened, because compaction cannot drop those
// tombstones yet. countAtOldestSnapshot is what d.count was when that snapshot was opened.
func (d *deletionSample) take(countAtOldestSnapshot uint64) (keys []string, stride int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	deletions := len(d.keys) * d.stride // how many the sample stands for
	if countAtOldestSnapshot+uint64(deletions/2) < d.count.Load() {
		return nil, 0
	}

	keys, stride = d.keys, d.stride
	d.keys, d.stride = nil, 1
	return keys, stride
}

// restore merges keys that take returned back into the sample, which may have grown since. Each of
// the keys stands for stride deletions. restore first thins out the denser of the two samples, so
// that both have the same stride.
func (d *deletionSample) restore(keys []string, stride int) {
	d.mu.Lock()
	defer d.mu.Unlock()

	for d.stride < stride {
		d.keys = dropEverySecond(d.keys)
		d.stride *= 2
	}
	for ; stride < d.stride; stride *= 2 {
		keys = dropEverySecond(keys)
	}

	d.keys = append(keys, d.keys...)
	if len(d.keys) >= maxDeletionKeys {
		d.keys = dropEverySecond(d.keys)
		d.stride *= 2
	}
}

// sweep compacts ranges with many tombstones until fewer than minDeletions remain in the sample.
func (s *Store) sweep() {
	for {
		start := time.Now()
		for _, r := range s.rangesToSweep() {
			err := s.compactKeys(r)
			// Keep the range until it fits. Full disks refuse deletions, so no new sample would come.
			for errors.Is(err, errs.ErrNoSpace) && syncutil.Sleep(s.ctx, sweepInterval) {
				start = time.Now()
				err = s.compactKeys(r)
			}
			// After any other error the store no longer compacts, and OnFailure reports the error.
			if err != nil || !s.pauseUnless(sweepPauseFactor*time.Since(start), s.nearlyFull) {
				return
			}
			start = time.Now()
		}

		d := &s.deletions
		d.mu.Lock()
		d.sweeping = len(d.keys)*d.stride >= minDeletions
		more := d.sweeping
		d.mu.Unlock()

		if !more || !syncutil.Sleep(s.ctx, sweepInterval) {
			return
		}
	}
}

// pauseUnless sleeps for d, or until hurry returns true. It returns false if the store is closing.
func (s *Store) pauseUnless(d time.Duration, hurry func() bool) bool {
	for ; d > 0 && !hurry(); d -= pollInterval {
		if !syncutil.Sleep(s.ctx, min(d, pollInterval)) {
			return false
		}
	}
	return s.ctx.Err() == nil
}

// rangesToSweep takes the sample, and returns the ranges whose tombstones are dense enough to be
// worth compacting. If the dense ranges together do not justify the fixed cost of a compaction yet,
// it returns nil and restores their keys to the sample. It can be slow, but runs only in the
// background.
func (s *Store) rangesToSweep() (ranges []util.Range) {
	var stats leveldb.DBStats
	countAtOldestSnapshot := s.deletionsAtOldestSnapshot()
	if s.Stats(&stats) != nil {
		return nil
	}
	keys, stride := s.deletions.take(countAtOldestSnapshot)
	if len(keys) == 0 {
		return nil
	}

	// The fixed cost: levels 0 and 1 are rewritten as a whole for any range.
	cost := stats.LevelSizes[:min(2, len(stats.LevelSizes))].Sum()
	budgetPerKey := int64(stride) * bytesPerDeletion

	slices.Sort(keys)
	var dense []string
	partSize := s.partSize()
	lastRangeSize := partSize // in bytes; a full range makes the next group start a new one
	for group := range slices.Chunk(keys, deletionGroup) {
		r := util.Range{Start: []byte(group[0]), Limit: append([]byte(group[len(group)-1]), 0)}
		sizes, err := s.db.SizeOf([]util.Range{r})
		if err != nil || sizes.Sum() > budgetPerKey*int64(len(group)) {
			lastRangeSize = partSize // too few tombstones: skip this group, and end the range
			continue
		}

		dense = append(dense, group...)
		if lastRangeSize < partSize {
			ranges[len(ranges)-1].Limit = r.Limit
			lastRangeSize += sizes.Sum()
		} else {
			ranges = append(ranges, r)
			lastRangeSize = sizes.Sum()
		}
	}

	if len(ranges) == 0 || budgetPerKey*int64(len(dense)) < cost {
		s.deletions.restore(dense, stride)
		return nil
	}
	return ranges
}

// deletionsAtOldestSnapshot returns the store's deletion count at the time when the oldest open
// snapshot was opened, or the current count if no snapshot is open.
func (s *Store) deletionsAtOldestSnapshot() uint64 {
	oldest := s.deletions.count.Load()
	for _, snapshot := range openViews[*Snapshot](s) {
		oldest = min(oldest, snapshot.deletions)
	}
	return oldest
}
