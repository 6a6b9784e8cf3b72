package storage

import (
	"context"
	"math"
	"strconv"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// This file implements write backpressure. When level 0 has too many tables, goleveldb stalls all
// writes until the next compaction of level 0 finishes, which can take seconds. Replicas apply the
// same writes, so they all stall at about the same time, and then none of them can lead.
// [Store.Throttle] slows the writer down before that, more with each additional table, so that
// compactions keep up.
//
// Only the leader's backpressure reaches the clients. A follower that is slower than the leader
// falls behind, and its reads wait until it has caught up. A follower may have a few more tables
// than its leader, so followers start to throttle later: halfway between the slowdown and the stop
// trigger.

const (
	// minWriteRate is the lowest rate to which Throttle slows the writer, in bytes per second. Each
	// additional table lowers the rate by a constant factor. With the default options the writer
	// can continue for over a minute while level 0 waits for a compaction. goleveldb compacts an
	// oversized level 1 first, which takes ten seconds with millions of keys. If compactions take
	// longer than the writer can continue, goleveldb stalls it: the disk is barely working, and
	// another member should lead.
	minWriteRate = 256 << 10
	// maxRateFactor is the rate at the start of throttling, as a multiple of minWriteRate.
	maxRateFactor = 128
	// checksPerBuffer is how often Throttle counts the tables while one write buffer fills.
	checksPerBuffer = 16
	// stepsPerBuffer is the number of steps in which the rate falls to minWriteRate, while one write
	// buffer fills during a manual compaction. Each flush makes that compaction rewrite levels 0 and
	// 1 again, up to 128 MiB, so a fast writer gains little and prolongs its own delay. With the
	// default options the first buffer lasts about 7 s, and each later one 48 s.
	stepsPerBuffer = 8
	// largeBatchRate, in bytes per second, prolongs the sleep after a large batch during a manual
	// compaction. A batch that fills the buffer causes a flush, and the compaction ends only if one of
	// its passes fits between two flushes. The sleep takes half of the time that the stall detection
	// allows for the batch's size; see raftlog.Stopwatch.
	largeBatchRate = 8 << 20
	// throttlePause is the target length of each sleep of a throttled writer. Reads that wait for
	// the next writes are delayed by as much.
	throttlePause = 20 * time.Millisecond
)

// writeThrottle is the state of [Store.Throttle]. Only the writer uses the fields that change.
type writeThrottle struct {
	slow, stop int // number of tables in level 0 at which throttling starts, and at which goleveldb stalls
	buffer     int // size of the write buffer, in bytes
	interval   int // bytes to write before the tables are counted again
	written    int // bytes written since the tables were last counted
}

// newWriteThrottle returns the throttle for a newly opened store. The first two write buffers are
// not throttled, because a start after a crash replays up to that much. Throttling never starts
// below the compaction trigger: with custom options, level 0 can exceed WriteL0SlowdownTrigger
// while no compaction is due, and then there is nothing to wait for.
func newWriteThrottle(o *opt.Options) writeThrottle {
	buffer := o.GetWriteBuffer()
	return writeThrottle{
		slow:     max(o.GetWriteL0SlowdownTrigger(), o.GetCompactionL0Trigger()),
		stop:     o.GetWriteL0PauseTrigger(),
		buffer:   buffer,
		interval: buffer / checksPerBuffer,
		written:  -2 * buffer, // exempts the first two write buffers
	}
}

// delay returns how long the writer must sleep for the bytes written since the last call. It also
// sets t.interval, the number of bytes until the next call. tables is the number of tables in level
// 0. steps is what was written during the running manual compaction, if any, see stepsPerBuffer.
func (t *writeThrottle) delay(tables, steps int, isLeader bool, maxDelay time.Duration) time.Duration {
	written := t.written
	t.written = 0
	t.interval = t.buffer / checksPerBuffer
	slow := t.slow // number of tables at which throttling starts
	if !isLeader { // a follower starts halfway to the stall, since it cannot slow clients down
		slow = max(slow, (slow+t.stop)/2)
	}
	if tables < slow && steps == 0 {
		return 0
	}
	if steps > 0 {
		maxDelay += time.Duration(min(written, t.buffer)) * time.Second / largeBatchRate
	}
	// pressure rises from 0 to 1, and lowers the rate exponentially to minWriteRate.
	tablePressure := float64(tables-slow+1) / float64(max(t.stop-slow, 1))
	manualPressure := float64(steps) / stepsPerBuffer
	pressure := min(max(tablePressure, manualPressure), 1)
	rate := minWriteRate * math.Pow(maxRateFactor, 1-pressure)
	t.interval = min(t.interval, int(rate*throttlePause.Seconds())) // keeps each sleep short
	return min(time.Duration(float64(written)/rate*float64(time.Second)), maxDelay)
}

// Throttle sleeps if compactions are falling behind the writes, for at most maxDelay or until ctx
// is done; but see largeBatchRate. The writer calls it after its writes have become visible. Followers
// start to throttle later than the leader.
func (s *Store) Throttle(ctx context.Context, isLeader bool, maxDelay time.Duration) {
	if s.throttle.written < s.throttle.interval {
		return
	}
	// An error means that the store is closed. That counts as 0 tables.
	count, _ := s.GetProperty("leveldb.num-files-at-level0")
	tables, _ := strconv.Atoi(count)
	steps := s.manual.addWritten(s.throttle.written) / max(s.throttle.buffer/stepsPerBuffer, 1)
	delay := s.throttle.delay(tables, steps, isLeader, maxDelay)
	if delay == 0 {
		return
	}
	syncutil.Sleep(ctx, delay)
}
