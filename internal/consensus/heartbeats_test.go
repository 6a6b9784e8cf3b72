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
			t.Errorf("%v, with answers: %v", heartbeat, got)
		}
		if got := h.betweenAppends(time.Hour); got > lease/2 || got > maxInterval {
			t.Errorf("%v, without: %v", heartbeat, got)
		}
		if h.interval > lease/3 || h.interval > maxInterval {
			t.Errorf("%v: heartbeats each %v", heartbeat, h.interval)
		}
	}
	short := newIdleIntervals(time.Minute, time.Second)
	if got := short.betweenAppends(0); got > time.Second/2 {
		t.Errorf("with a lease that is shorter than raft's heartbeats are apart: %v", got)
	}
}
