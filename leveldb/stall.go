package leveldb

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// A machine with a hung disk still renews its lock, since that needs only the network. So it must
// notice by itself that its calls make no progress, and let another machine take over.

// minStallLimit is the stall limit of the default lock TTL. It is also the minimum: a short TTL
// must not turn a slow disk or a large batch into a failover.
const minStallLimit = 2 * defaultLockTTL

// stallLimit returns how long a call may wait before the machine gives up the lock. It is twice the
// TTL, so that an outage which the lock survives never counts as a stall.
func (r *replica) stallLimit() time.Duration { return max(2*r.lockTTL, minStallLimit) }

// stallTicks is the number of ticks per stall limit. A stall is detected at most one tick late.
const stallTicks = 60

// stallDetector finds calls that take too long, including calls that are blocked in the kernel. A
// timer per call would cost more than an iterator's step, so it counts the calls in flight by the
// tick in which they began. The zero value is ready for use. It is safe for concurrent use.
type stallDetector struct {
	slot     atomic.Int32 // index of the current tick in inFlight
	inFlight [stallTicks + 1]atomic.Int32
}

// begin records the start of a call. The caller must pass the result to end.
func (d *stallDetector) begin() (slot int32) {
	slot = d.slot.Load()
	d.inFlight[slot].Add(1)
	return slot
}

func (d *stallDetector) end(slot int32) { d.inFlight[slot].Add(-1) }

// tick advances the clock, and reports whether a call has been in flight for stallTicks whole
// ticks. It must not be called concurrently.
func (d *stallDetector) tick() (stalled bool) {
	oldest := (d.slot.Load() + 1) % int32(len(d.inFlight))
	stalled = d.inFlight[oldest].Load() > 0
	d.slot.Store(oldest)
	return stalled
}

// awaitStall returns true once a call of d has waited for the stall limit, and false when ctx is
// done. It ignores stalls of the only voter, without which no other machine could continue.
func (m *member) awaitStall(ctx context.Context, d *stallDetector) bool {
	for syncutil.Sleep(ctx, m.replica.stallLimit()/stallTicks) {
		if d.tick() && !m.onlyVoter.Load() {
			return true
		}
	}
	return false
}

// trackVoters keeps m.onlyVoter current, until ctx is done. awaitStall cannot ask the node itself,
// because Node.Stats reads the disk, which may hang.
func (m *member) trackVoters(ctx context.Context) {
	for {
		stats := m.node.Stats()
		isOtherVoter := func(p skiff.Member) bool { return p.Voter && p.Address != stats.Address }
		m.onlyVoter.Store(!slices.ContainsFunc(stats.Peers, isOtherVoter))
		if !syncutil.Sleep(ctx, minStallLimit/3) { // several times within any stall
			return
		}
	}
}
