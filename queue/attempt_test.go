package queue

import (
	"testing"
	"time"
)

// The chance that all samples are in the lower half of their range is 2^-200.
func TestJitterOfLostJobsGrows(t *testing.T) {
	noBackoff := func(int, error) (time.Duration, bool) { return 0, true }
	s := &session{worker: &worker{TTL: time.Second, Retry: noBackoff}}

	for attempt, want := range map[int]time.Duration{
		0:    time.Second,
		1:    time.Second,
		2:    2 * time.Second,
		6:    32 * time.Second,
		1000: 32 * time.Second,
	} {
		var longest time.Duration
		for range 200 {
			longest = max(longest, s.decide(attempt, ErrWorkerLost).wait)
		}
		if longest < want/2 || longest >= want {
			t.Errorf("after attempt %d the longest wait is %v, want just below %v", attempt, longest, want)
		}
	}
}
