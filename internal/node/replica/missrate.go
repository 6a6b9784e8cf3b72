package replica

import "sync/atomic"

const (
	// missWeight is the number of hits that cancel out one miss. A miss is a read that finds the
	// state behind its read index.
	missWeight = 4
	// toleratedMisses is the longest burst of misses that still counts as a low rate. One write can
	// cause such a burst, among the reads that were waiting during it.
	toleratedMisses = 16
	// maxMissScore bounds how many hits it takes to recover from a long run of misses.
	maxMissScore = 16 * toleratedMisses * missWeight
)

// missRate estimates how often the state is behind the read index, which is called a miss. After a
// miss, the speculative read of ReadSpeculatively must be repeated, so speculation pays off only
// while misses are rare. It is safe for concurrent use. The zero value has seen no misses.
type missRate struct{ score atomic.Int32 }

// record counts one read; missed means that the state was behind its read index. Under a read-only
// load, hits do not write to the score, so callers do not contend for its cache line. Concurrent
// calls can overshoot the bounds by one step each, which is harmless.
func (m *missRate) record(missed bool) {
	switch score := m.score.Load(); {
	case missed && score < maxMissScore:
		m.score.Add(missWeight)
	case !missed && score > 0:
		m.score.Add(-1)
	}
}

// isLow reports whether fewer than about one in five recent reads were misses.
func (m *missRate) isLow() bool { return m.score.Load() <= toleratedMisses*missWeight }
