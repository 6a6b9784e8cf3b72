package latency

import (
	"testing"
	"testing/synctest"
	"time"
)

// The history attributes a request's time to the right phases, and the phases add up to the total.
func TestTimesOfSlowRequests(t *testing.T) {
	t.Parallel()
	const s = time.Second
	for name, test := range map[string]struct {
		happens func(h *History)
		index   uint64
		logged  bool
		want    Times
	}{
		"no leader at all": {func(*History) { time.Sleep(3 * s) }, 0, false, Times{Leader: 3 * s}},
		"a new leader": {
			func(h *History) { time.Sleep(2 * s); h.Leader(true); time.Sleep(s) },
			0, false, Times{Leader: 2 * s, Queue: s},
		},
		"two elections": {func(h *History) {
			h.Leader(true)
			time.Sleep(s)
			h.Leader(false)
			time.Sleep(s)
			h.Leader(true)
			h.Leader(true)
		}, 0, true, Times{Leader: s, Commit: s}},
		"an unknown entry":       {func(h *History) { h.Leader(true); time.Sleep(s) }, 7, true, Times{Commit: s}},
		"a queue, a commit, and": {apply(time.Now), 7, true, Times{Queue: s, Commit: 2 * s, Apply: 4 * s}},
		"an entry whose time is not known": {
			apply(func() time.Time { return time.Time{} }), 7, true, Times{Commit: 3 * s, Apply: 4 * s},
		},
		"a leader whose clock is ahead": {
			apply(func() time.Time { return time.Now().Add(time.Hour) }), 7, true, Times{Commit: 3 * s, Apply: 4 * s},
		},
		"a leader whose clock is behind": {
			apply(func() time.Time { return time.Now().Add(-time.Hour) }), 7, true, Times{Commit: 3 * s, Apply: 4 * s},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var h History
				begun := time.Now()
				test.happens(&h)
				took := time.Since(begun)
				got := h.Of(took, test.index, test.logged)
				if got != test.want || got.Leader+got.Queue+got.Commit+got.Apply != took {
					t.Errorf("%+v of %v, want %+v", got, took, test.want)
				}
			})
		})
	}
}

// apply simulates an entry that spends 1 s in the queue, 2 s being committed, and 4 s being
// applied.
func apply(clock func() time.Time) func(*History) {
	return func(h *History) {
		h.Leader(true)
		time.Sleep(time.Second)
		logged := clock()
		time.Sleep(2 * time.Second)
		begun := time.Now()
		time.Sleep(4 * time.Second)
		h.Applied(5, 7, logged, begun)
	}
}

// The history is bounded: new records replace the oldest records.
func TestHistoryForgets(t *testing.T) {
	t.Parallel()
	var h History
	for i := range 1000 {
		h.Leader(i%2 == 0)
		h.Applied(uint64(1+i), uint64(1+i), time.Time{}, time.Now())
	}
	if _, found := h.batchOf(1); found {
		t.Error("the oldest entry was not evicted")
	}
	if _, found := h.batchOf(1000); !found {
		t.Error("the newest entry is missing")
	}
	if _, found := h.batchOf(0); found {
		t.Error("found a batch for index 0, want none")
	}
}
