package storage

import "github.com/syndtr/goleveldb/leveldb/opt"

// By default, level 1 has 32 MiB, level 2 has 640 MiB, and each further level ten times the
// previous one.
const (
	// levelBase is goleveldb's CompactionTotalSize: level n holds levelBase * levelRatio^n bytes. With
	// a lower value, an upgraded store would rewrite much of its data to refill its deep levels.
	levelBase  = 64 << 20 / levelRatio
	levelRatio = 10

	// level1Multiplier replaces levelRatio for level 1. Each compaction of level 0 rewrites most of
	// level 1, and blocks all other compactions. That is true even for ascending keys, because each
	// table in level 0 also contains system keys, which sort before user keys.
	//
	// So level 1 should be no larger than a full level 0. goleveldb counts levels in compressed
	// bytes, but memtables in uncompressed bytes. With documents that compress 3:1, a full level 0
	// has 8 * 12 / 3 = 32 MiB. With incompressible values, both levels have 128 MiB together, which
	// the disk reserve and the bound in reclaim.go rely on.
	level1Multiplier = 5
)

// DefaultLevelMultipliers returns the CompactionTotalSizeMultiplierPerLevel of a store with the
// default level sizes. goleveldb ignores the zero.
//
// [Defaults] leaves that field nil. It would otherwise override the CompactionTotalSizeMultiplier
// of a user who starts from the defaults, and halve the level 1 that CompactionTotalSize asks for.
func DefaultLevelMultipliers() []float64 { return []float64{0, level1Multiplier} }

// hasDefaultLevels reports whether the options for the sizes of the levels are those of [Defaults].
func hasDefaultLevels(o *opt.Options) bool {
	return o.CompactionTotalSize == levelBase &&
		o.CompactionTotalSizeMultiplier == levelRatio &&
		o.CompactionTotalSizeMultiplierPerLevel == nil
}
