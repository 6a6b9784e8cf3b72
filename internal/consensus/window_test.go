package consensus

import (
	"testing"
	"time"
)

func TestAppendWindow(t *testing.T) {
	const ms = time.Millisecond
	for name, test := range map[string]struct {
		idle, busy time.Duration // a heartbeat's round trip before and during the writes
		write      time.Duration // that of a request with entries
		want       int
	}{
		"near":                 {ms / 10, ms / 10, ms, minWindow},
		"distant":              {20 * ms, 20 * ms, 24 * ms, minWindow + 5},
		"distant, fast disk":   {20 * ms, 20 * ms, 20 * ms, maxWindow},
		"queue at the disk":    {20 * ms, 20 * ms, 50 * ms, minWindow},
		"queue on the link":    {20 * ms, 50 * ms, 50 * ms, minWindow},
		"one heartbeat stalls": {20 * ms, ms / 10, ms, minWindow},
	} {
		heartbeat := test.idle
		w := appendWindow{latestAck: func() Ack { return Ack{Sent: time.Now(), took: heartbeat} }}
		w.sent(1)
		heartbeat = test.busy
		for range 100 {
			w.sent(1)
			w.answered(1, test.write)
		}
		got := 1
		for ; !w.isFull(); got++ {
			w.sent(1)
		}
		if got != test.want {
			t.Errorf("%s: %d requests in flight, want %d", name, got, test.want)
		}
	}
}

// Full requests cannot be merged, so nothing is gained by holding them back.
func TestFullRequestsExtendTheWindow(t *testing.T) {
	const full, roundTrip = 64, 150 * time.Millisecond
	w := appendWindow{maxEntries: full, latestAck: func() Ack { return Ack{Sent: time.Now(), took: roundTrip} }}
	w.sent(full)
	w.answered(full, roundTrip+time.Millisecond)
	for !w.isFull() {
		w.sent(full)
	}
	if w.inFlight != maxInFlight || w.gapAfter(full) != 0 || w.gapAfter(full-1) == 0 {
		t.Errorf("got %d requests and the gaps %v and %v, want %d, and a gap only after a partial request",
			w.inFlight, w.gapAfter(full), w.gapAfter(full-1), maxInFlight)
	}
}
