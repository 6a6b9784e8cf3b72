package storage

import (
	"context"
	"slices"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// An import puts all its tables into level 0. They do not overlap, so goleveldb moves them down
// without rewriting them, at the cost of one manifest record each. But its commit returns as soon as
// level 0 is below the stop trigger, when each upper level still has about six times its limit.
//
// Writes at that point would mix new keys into those levels, and turn the remaining moves into
// compactions of gigabytes. goleveldb prefers the fullest level, so level 0 would stay near the stop
// trigger meanwhile, and Store.Throttle would slow a follower that has to catch up.

const (
	settlePoll = 20 * time.Millisecond
	// settleStall is how long settle waits for the next move.
	settleStall = 30 * time.Second
)

// settle waits until no level exceeds its limit. It is for a store without writers. It gives up
// when ctx is done, after a write error, or if the compactions stall, since the store is complete
// anyway.
func (s *Store) settle(ctx context.Context) {
	var tablesBefore []int
	movedAt := time.Now()
	for ctx.Err() == nil && s.failure.get() == nil && time.Since(movedAt) < settleStall {
		var stats leveldb.DBStats
		if s.Stats(&stats) != nil || !s.compactionDue(stats) {
			return
		}
		if !slices.Equal(stats.LevelTablesCounts, tablesBefore) {
			tablesBefore = stats.LevelTablesCounts
			movedAt = time.Now()
		}
		syncutil.Sleep(ctx, settlePoll)
	}
}

// compactionDue reports whether a level has reached its limit, by the rule of goleveldb's
// computeCompaction: a number of tables for level 0, and a size for the others.
func (s *Store) compactionDue(stats leveldb.DBStats) bool {
	for level, size := range stats.LevelSizes {
		full := size >= s.options.GetCompactionTotalSize(level)
		if level == 0 {
			full = stats.LevelTablesCounts[0] >= s.options.GetCompactionL0Trigger()
		}
		if full {
			return true
		}
	}
	return false
}
