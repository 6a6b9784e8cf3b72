package latency

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// Leaders and clients use this file to decide whether another node is faster.

const (
	// Margin is the smallest gain that is worth moving work to another node. It is about what a
	// leadership transfer costs each caller, and more than a healthy local cluster needs for a commit.
	Margin = 10 * time.Millisecond
	// Factor is how many times faster the other node must be. Healthy nodes can differ twofold: a
	// follower needs two round trips for a read, and the leader one.
	Factor = 3
	// Never stands for a request that has failed. Sums and small multiples of it do not overflow.
	Never = time.Hour
)

// MuchFaster reports whether fast beats slow by Factor, with Margin to spare.
func MuchFaster(fast, slow time.Duration) bool { return Factor*fast+Margin <= slow }

// Samples are durations in ascending order.
type Samples []time.Duration

// Quantile returns the q-quantile, for 0 <= q <= 1. There must be at least one sample.
func (s Samples) Quantile(q float64) time.Duration { return s[min(int(q*float64(len(s))), len(s)-1)] }

// Sample starts measure n times, one interval apart, and returns its results. It does not wait for
// one call before it starts the next, so a pause counts by its length, as it does for independent
// callers. If ctx is done first, the remaining samples are Never.
func Sample(ctx context.Context, n int, interval time.Duration, measure func() time.Duration) Samples {
	took := slices.Repeat(Samples{Never}, n)
	var running sync.WaitGroup
	for i := range took {
		if i > 0 && !syncutil.Sleep(ctx, interval) {
			break
		}
		running.Go(func() { took[i] = measure() })
	}
	running.Wait()
	slices.Sort(took)
	return took
}

const (
	// eagerFor is how long a Search does not pause. A slow leader hands over within that time, and
	// only then can its clients find a faster node.
	eagerFor = 10 * time.Second
	// MaxPause is the longest pause of a Search.
	MaxPause = 5 * time.Minute
	// calmFor is how long the latency must stay low before a Search forgets that it was high.
	calmFor = 10 * time.Second
)

// A Search schedules the attempts to find a faster node. Latency that all nodes share, as between
// regions, lasts for ever, so the attempts soon become rare. They start anew when the latency doubles,
// or returns after a calm. The zero value is ready for use. It is not safe for concurrent use.
type Search struct {
	began     time.Time
	level     time.Duration // the latency at that time, or a much lower one that has lasted since
	lastHigh  time.Time     // when the latency was last above half of level
	lastSlow  time.Time     // when it last reached Margin
	attempted time.Time
}

// Due reports whether to make an attempt now, given the current latency.
func (s *Search) Due(current time.Duration) bool {
	now := time.Now()
	switch {
	case current < Margin:
		if now.Sub(s.lastSlow) > calmFor {
			s.level = 0
		}
		return false
	case current > 2*s.level || now.Sub(s.lastSlow) > MaxPause: // the caller may be silent during a calm
		*s = Search{began: now, level: current, lastHigh: now, attempted: now}
	case current > s.level/2:
		s.lastHigh = now
	case now.Sub(s.lastHigh) > calmFor:
		s.level, s.lastHigh = current, now
	}
	s.lastSlow = now
	pause := min(s.attempted.Sub(s.began)-eagerFor, MaxPause) // doubles with each attempt
	if now.Sub(s.attempted) < pause {
		return false
	}
	s.attempted = now
	return true
}
