package storage

import (
	"context"
	"math"
	"strconv"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"
)

// When level 0 has too many tables, goleveldb stops all writes until the next compaction of that
// level has ended, which can take seconds. Replicas write the same, so all of them stop at about the
// same time, and then none can lead. [Store.Pace] slows the writer down before that, by more with each
// table, so that compactions keep up.
//
// Only the leader's pace reaches the callers. A follower that is slower than that falls behind, and its reads wait until it has caught
// up. It has a few tables more or less than its leader, so it slows down only half-way to the stop.

const (
	// leastRate is the lowest rate that Pace slows the writer down to, in bytes per second. The rate falls to it with
	// each table by the same factor: with the defaults, the writer goes on for a minute while level 0 waits for a
	// compaction. goleveldb merges a large level 1 first, which takes ten seconds with millions of keys. If compactions
	// take longer than that minute, goleveldb stops the writer: the disk hardly works, and another member should lead.
	leastRate = 256 << 10
	// rates is how many times as fast the writer is before the first table too many.
	rates = 128
	// looks is how often Pace counts the tables while one write buffer fills.
	looks = 16
	// overtakes is after how many flushes during one manual compaction the rate is leastRate.
	overtakes = 8
	// pause is how long the writer waits each time while it is slowed down. Reads wait as long for the next writes.
	pause = 20 * time.Millisecond
)

// pace is what Pace needs between two calls. Only the writer uses what changes.
type pace struct {
	slow, stop int // tables of level 0 from which on writes are delayed, and at which goleveldb stops them
	buffer     int // bytes of one flush
	interval   int // bytes that are written before the tables are counted again
	written    int // bytes since then
}

// newPace returns the pace for a store that has just been opened. A start after a crash writes up to
// two write buffers again, and is not delayed. With the user's options there can be more tables than
// WriteL0SlowdownTrigger while no compaction is due, and then there is nothing to wait for.
func newPace(o *opt.Options) pace {
	buffer := o.GetWriteBuffer()
	return pace{
		slow: max(o.GetWriteL0SlowdownTrigger(), o.GetCompactionL0Trigger()), stop: o.GetWriteL0PauseTrigger(),
		buffer: buffer, interval: buffer / looks, written: -2 * buffer,
	}
}

// delay returns how long to wait after the bytes that were written, and begins the next interval.
// tables are those of level 0, flushes those since a manual compaction began that is still running.
func (p *pace) delay(tables, flushes int, leads bool, longest time.Duration) time.Duration {
	written, slow := p.written, p.slow
	p.written, p.interval = 0, p.buffer/looks
	if !leads {
		slow = max(slow, (slow+p.stop)/2)
	}
	if tables < slow && flushes == 0 {
		return 0
	}
	part := min(max(float64(tables-slow+1)/float64(max(p.stop-slow, 1)), float64(flushes)/overtakes), 1)
	rate := leastRate * math.Pow(rates, 1-part)
	p.interval = min(p.interval, int(rate*pause.Seconds()))
	return min(time.Duration(float64(written)/rate*float64(time.Second)), longest)
}

// Pace waits while compactions fall behind the writes, but not longer than longest. The writer calls it
// after its writes, when their effects are visible. leads is whether its member is the leader. ctx ends the waiting.
func (s *Store) Pace(ctx context.Context, leads bool, longest time.Duration) {
	if s.pace.written < s.pace.interval {
		return
	}
	// An error means that the store is closed, and then there are 0 tables.
	count, _ := s.GetProperty("leveldb.num-files-at-level0")
	tables, _ := strconv.Atoi(count)
	delay := s.pace.delay(tables, s.manual.wrote(s.pace.written)/max(s.pace.buffer, 1), leads, longest)
	if delay == 0 {
		return
	}
	timer := time.NewTimer(delay)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}
