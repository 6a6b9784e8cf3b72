package sched

import (
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

const (
	interval = 100 * time.Millisecond // between samples; a fifth of the default HeartbeatTimeout
	minDelay = 40 * time.Millisecond  // shorter delays are ordinary: a few time slices
	maxDelay = 2 * time.Second        // decays to minDelay in 3 s, also after a long pause
	// shortageAfter is the number of long samples that make a Shortage. They take at least 400 ms.
	shortageAfter = 4
)

// sampler times a yield every interval, while it has watchers.
type sampler struct {
	// These are written under mu.
	delay       atomic.Int64 // the maximum of the samples, which decays by an eighth with each
	longSamples atomic.Int64 // since delay was last below minDelay

	mu        sync.Mutex
	watchers  map[*func()]bool
	timers    [8]*time.Timer // see schedule
	yieldedAt time.Time      // the start of the sample that is waiting for a CPU; zero if none is
	calmAt    time.Time      // the start of the latest sample that was short
}

var process = sampler{watchers: map[*func()]bool{}}

// BusyFor returns the time since the last short sample. It resets right after a burst, while Delay decays.
func BusyFor() time.Duration {
	process.mu.Lock()
	defer process.mu.Unlock()
	return time.Since(process.calmAt)
}

// Watch keeps Delay current until stop is called. All callers share the samples. Watch calls changed
// now, after each sample while there is a Delay, and when that ends. changed must not block.
func Watch(changed func()) (stop func()) {
	if inBubble() {
		return func() {}
	}
	s := &process
	s.mu.Lock()
	defer s.mu.Unlock()
	s.watchers[&changed] = true
	changed()
	if len(s.watchers) == 1 {
		s.calmAt = time.Now()
		s.schedule()
	}
	return func() { s.remove(&changed) }
}

func (s *sampler) remove(watcher *func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.watchers, watcher)
	if len(s.watchers) > 0 {
		return
	}
	for _, t := range s.timers {
		t.Stop()
	}
	s.publish(0)
}

// schedule plans the next sample. A timer's goroutine runs next even in a busy process, unless
// another timer takes that place. So there are spare timers, which fire only if the first is late.
// The caller holds mu.
func (s *sampler) schedule() {
	for i := range s.timers {
		after := interval + time.Duration(i)*interval/4
		if s.timers[i] == nil {
			s.timers[i] = time.AfterFunc(after, s.sample)
		} else {
			s.timers[i].Reset(after)
		}
	}
}

func (s *sampler) sample() {
	if s.begin() {
		runtime.Gosched()
		s.end()
	}
}

// begin reports whether a new sample starts. If an earlier one is still waiting, begin publishes its
// time so far, so that timeouts grow before they expire.
func (s *sampler) begin() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.watchers) == 0 {
		return false
	}
	s.schedule()
	if !s.yieldedAt.IsZero() {
		s.publish(max(time.Since(s.yieldedAt), time.Duration(s.delay.Load())))
		return false
	}
	s.yieldedAt = time.Now()
	return true
}

func (s *sampler) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	began, took := s.yieldedAt, time.Since(s.yieldedAt)
	s.yieldedAt = time.Time{}
	switch {
	case len(s.watchers) == 0:
		return
	case took < minDelay:
		s.calmAt = began
	default:
		s.longSamples.Add(1)
	}
	s.publish(max(took, time.Duration(s.delay.Load())*7/8))
}

// publish sets the delay, and notifies the watchers. The caller holds mu.
func (s *sampler) publish(delay time.Duration) {
	before := time.Duration(s.delay.Swap(int64(min(delay, maxDelay))))
	if delay < minDelay {
		s.longSamples.Store(0)
	}
	if max(before, delay) >= minDelay {
		for changed := range s.watchers {
			(*changed)()
		}
	}
}
