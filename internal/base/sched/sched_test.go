package sched

import (
	"testing"
	"testing/synctest"
	"time"
)

// feed returns a function that records samples in place of the timers.
func feed(t *testing.T) func(n int, took time.Duration) {
	watcher := func() {}
	process.watchers[&watcher] = true
	t.Cleanup(func() { clear(process.watchers); process.publish(0) })
	return func(n int, took time.Duration) {
		for range n {
			process.yieldedAt = time.Now().Add(-took)
			process.end()
		}
	}
}

func TestGraceFollowsSamples(t *testing.T) {
	const calm = -time.Hour // stays short on a slow machine
	record := feed(t)
	for _, step := range []struct {
		name     string
		samples  int
		took     time.Duration
		grace    time.Duration
		shortage bool
	}{
		{"idle", 10, calm, 0, false},
		{"one pause", 1, time.Hour, maxGrace, false},
		{"three seconds later", 30, calm, 0, false},
		{"a burst", shortageAfter - 1, time.Second, maxGrace, false},
		{"a lasting load", 1, time.Second, maxGrace, true},
		{"one lucky sample", 1, calm, maxGrace, true},
		{"after the load", 30, calm, 0, false},
	} {
		record(step.samples, step.took)
		if Extend(0) != step.grace || Shortage() > 0 != step.shortage {
			t.Errorf("%s: got the grace %v and the shortage %v, want %v and %t",
				step.name, Extend(0), Shortage(), step.grace, step.shortage)
		}
	}
}

func TestBubbleIsIsolated(t *testing.T) {
	feed(t)(shortageAfter, time.Second)
	synctest.Test(t, func(t *testing.T) {
		defer Watch(func() { t.Error("a watcher in a bubble was called") })()
		if Extend(0) != 0 || Shortage() != 0 {
			t.Errorf("got the grace %v and the shortage %v, want neither", Extend(0), Shortage())
		}
	})
}
