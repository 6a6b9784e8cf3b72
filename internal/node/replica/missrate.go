package replica

import "sync/atomic"

const (
	// missWeight is how many hits make up for one miss.
	missWeight = 4
	// toleratedMisses is the burst of misses that still counts as seldom, such as the reads that
	// were waiting during one write.
	toleratedMisses = 16
	// maxMissScore bounds how many hits it takes to recover from a long run of misses.
	maxMissScore = 16 * toleratedMisses * missWeight
)

// missRate estimates how often the state is behind the read index. A read during the proof has to
// be repeated then, so it is only worth trying while that is seldom. It is safe for concurrent use,
// and its zero value has seen no misses.
type missRate struct{ score atomic.Int32 }

// record counts one read. Hits of a read-only load write nothing, so callers share no cache line.
// Concurrent calls can overshoot the bounds by their number, which is harmless.
func (m *missRate) record(missed bool) {
	switch score := m.score.Load(); {
	case missed && score < maxMissScore:
		m.score.Add(missWeight)
	case !missed && score > 0:
		m.score.Add(-1)
	}
}

// seldom reports whether less than about one in five recent reads has missed.
func (m *missRate) seldom() bool { return m.score.Load() <= toleratedMisses*missWeight }
