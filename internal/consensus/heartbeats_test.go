package consensus

import (
	"testing"
	"time"
)

// While heartbeats get replies, a follower receives little else. Otherwise the interval between
// AppendEntries is shorter than the leader's lease.
func TestHeartbeatsWithoutEntries(t *testing.T) {
	for _, heartbeat := range []time.Duration{50 * time.Millisecond, 500 * time.Millisecond, time.Minute} {
		lease := heartbeat * 4 / 5
		h := newIdleIntervals(heartbeat, lease)
		if got := h.betweenAppends(h.interval); got != maxInterval {
			t.Errorf("heartbeat timeout %v, with replies: appends every %v, want %v", heartbeat, got, maxInterval)
		}
		if got := h.betweenAppends(time.Hour); got > lease/2 || got > maxInterval {
			t.Errorf("heartbeat timeout %v, without replies: appends every %v, want at most %v",
				heartbeat, got, min(lease/2, maxInterval))
		}
		if h.interval > lease/3 || h.interval > maxInterval {
			t.Errorf("heartbeat timeout %v: heartbeats every %v, want at most %v",
				heartbeat, h.interval, min(lease/3, maxInterval))
		}
	}
	short := newIdleIntervals(time.Minute, time.Second)
	if got := short.betweenAppends(0); got > time.Second/2 {
		t.Errorf("with a lease shorter than raft's heartbeat interval: appends every %v, want at most half the lease, 500ms",
			got)
	}
}
