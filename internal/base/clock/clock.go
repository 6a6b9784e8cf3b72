// Package clock provides cluster time: the latest time that a majority of the voters' clocks have
// reached. With three voters, a single wrong clock does not affect it.
//
// Only the leader needs cluster time, to stamp log entries and to measure a downtime of all members
// (see package lease). No other decision may depend on it, because all members' clocks can be wrong.
package clock

import (
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Wall returns this machine's time in microseconds since 1970. The clock can be set at any moment,
// so do not use it to measure durations.
func Wall() int64 { return time.Now().UnixMicro() }

type contextKey struct{}

// With returns a context for Node.Start that makes the node use wall instead of [Wall]. Like
// disk.With, it is only for tests.
func With(ctx context.Context, wall func() int64) context.Context {
	return context.WithValue(ctx, contextKey{}, wall)
}

// From returns the clock that With has stored in ctx, or nil.
func From(ctx context.Context) func() int64 {
	wall, _ := ctx.Value(contextKey{}).(func() int64)
	return wall
}

// Cluster is one voter's estimate of cluster time. It is safe for concurrent use.
type Cluster struct {
	wall  func() int64
	start time.Time // has a monotonic reading, which clock adjustments do not affect

	offset       atomic.Int64 // cluster time at start, in microseconds, or unknown
	latestOffset atomic.Int64 // likewise for Latest

	mu     sync.Mutex
	others map[string]int64 // each other voter's clock at start, from its last measurement
}

// unknown stands for an unmeasured clock. It sorts before all other clocks.
const unknown = math.MinInt64

// New returns a Cluster without any measurements. wall is this member's clock, which is [Wall]
// except in tests.
func New(wall func() int64) *Cluster {
	c := &Cluster{wall: wall, start: time.Now(), others: map[string]int64{}}
	c.offset.Store(unknown)
	c.latestOffset.Store(unknown)
	return c
}

// Now returns cluster time in microseconds since 1970, or 0 until a majority of the clocks are
// known. It does not block. The time can jump backwards after a new measurement.
func (c *Cluster) Now() int64 { return c.timeFrom(c.offset.Load()) }

// Latest is like Now, but errs in the other direction. While a voter's clock is unknown, one slow clock
// can hold Now back, but not Latest.
func (c *Cluster) Latest() int64 { return c.timeFrom(c.latestOffset.Load()) }

// timeFrom returns the current time of a clock that showed offset at start, or 0 if that is unknown.
func (c *Cluster) timeFrom(offset int64) int64 {
	if offset == unknown {
		return 0
	}
	return offset + c.elapsed()
}

// elapsed returns the microseconds since start, by the monotonic clock.
func (c *Cluster) elapsed() int64 { return time.Since(c.start).Microseconds() }

// Measure reads the other voters' clocks, and updates cluster time. ask returns a voter's clock in
// microseconds since 1970. Measure calls ask concurrently for all voters, and returns when all
// calls have returned. If a call fails, that voter's previous measurement stays in use.
func (c *Cluster) Measure(others []string, ask func(voter string) (int64, error)) {
	c.update(others)
	var asking sync.WaitGroup
	for _, voter := range others {
		asking.Go(func() {
			sent := c.elapsed()
			if now, err := ask(voter); err == nil {
				// Assume that the voter read its clock halfway through the round trip.
				c.recordOffset(voter, now-(sent+c.elapsed())/2)
				c.update(others)
			}
		})
	}
	asking.Wait()
}

// recordOffset stores a measurement: offset is what the voter's clock showed at c.start.
func (c *Cluster) recordOffset(voter string, offset int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.others[voter] = offset
}

// update recomputes cluster time from the known clocks, and forgets former voters.
func (c *Cluster) update(others []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	// Each clock is represented by what it showed at c.start. This node's clock comes first.
	clocks := []int64{c.wall() - c.elapsed()}
	for _, voter := range others {
		offset, known := c.others[voter]
		if !known {
			offset = unknown
		}
		clocks = append(clocks, offset)
	}
	maps.DeleteFunc(c.others, func(voter string, _ int64) bool { return !slices.Contains(others, voter) })
	if offset := majorityTime(clocks); offset != unknown {
		c.latestOffset.Store(latestMajorityTime(clocks))
		c.offset.Store(offset)
	}
}

// majorityTime returns the latest time that a majority of the clocks have reached. For an odd
// number of clocks, that is the median. Unknown clocks count as being behind. A time that is too
// early is harmless, but a time in the future stays in the state until real time catches up.
func majorityTime(clocks []int64) int64 {
	slices.Sort(clocks)
	return clocks[(len(clocks)-1)/2]
}

// latestMajorityTime returns the earliest time that no majority of the clocks has passed. Unknown
// clocks count as being ahead. The clocks must be sorted, and a majority must be known.
func latestMajorityTime(clocks []int64) int64 {
	firstKnown := slices.IndexFunc(clocks, func(clock int64) bool { return clock != unknown })
	return clocks[firstKnown+len(clocks)/2]
}
