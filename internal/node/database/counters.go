package database

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/latency"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// Counters holds a node's request metrics. Each operation updates them without a lock.
type Counters struct {
	// Numbers of writes, by outcome.
	Written, Conflicts, NotApplied, Unknown atomic.Uint64
	Denied                                  atomic.Uint64 // requests refused for lack of permission

	Reads [protocol.MaxConsistency + 1]ReadCounters // by consistency level

	WriteTimes, ReadTimes *latency.Window
	created               time.Time // base for the method now

	slowAfter time.Duration
	slow      func(context.Context, SlowRequest) // called for each request that has taken slowAfter or more
}

// ReadCounters holds the numbers of reads at one consistency level, by outcome.
type ReadCounters struct{ OK, Failed atomic.Uint64 }

// SlowRequest describes a read or write that took at least Config.SlowAfter.
type SlowRequest struct {
	Write bool
	Took  time.Duration
	Index uint64 // log index of the write; 0 if unknown
	Err   error

	Attempts int // of an Update that was retried; otherwise 0
}

// newCounters returns counters that call slow for each request that has taken slowAfter or more.
func newCounters(slowAfter time.Duration, slow func(context.Context, SlowRequest)) *Counters {
	return &Counters{
		WriteTimes: latency.New(),
		ReadTimes:  latency.New(),
		created:    time.Now(),
		slowAfter:  slowAfter,
		slow:       slow,
	}
}

// now is a faster time.Now: it reads only the monotonic clock.
func (c *Counters) now() time.Time { return c.created.Add(time.Since(c.created)) }

// countWrite counts one write, classified by its error.
func (c *Counters) countWrite(begun time.Time, err error) {
	switch {
	case err == nil:
		c.writesApplied(begun, 1, 0 /* conflicts */)
	case errors.Is(err, errs.ErrNotApplied): // first, because it is the most frequent error under overload
		c.writesFailed(1, err)
	case errors.Is(err, errs.ErrConflict), errors.Is(err, errs.ErrReadOnly): // both count as conflicts
		c.writesApplied(begun, 1, 1 /* conflicts */)
	case errors.Is(err, errs.ErrRejected): // the caller's mistake, such as a denied write
	default:
		c.writesFailed(1, err)
	}
}

// countCommand counts the writes in a remote client's command, which is a batch of writes that
// becomes one log entry.
func (c *Counters) countCommand(begun time.Time, writes int, res command.Result, err error) {
	switch {
	case writes == 0:
	case err != nil:
		c.writesFailed(writes, err)
	case res.Status != command.StatusOK:
		c.writesFailed(writes, errs.ErrNotApplied)
	default:
		c.countOutcomes(begun, res.Outcomes)
	}
}

// countOutcomes counts writes, classified by their outcomes in the state machine.
func (c *Counters) countOutcomes(begun time.Time, outcomes []command.Outcome) {
	for _, o := range outcomes {
		switch o.Status {
		case command.StatusOK:
			denied := 0 // these writes count neither as written nor as conflicts
			for _, r := range o.Rejected {
				if _, isDenied := r.MissingPermission(); isDenied {
					denied++
				}
			}
			c.writesApplied(begun, int(o.Count)-denied, len(o.Rejected)-denied)
		case command.StatusCancelled:
			c.writesFailed(int(o.Count), errs.ErrNotApplied)
		default:
			c.writesFailed(int(o.Count), errs.ErrUnknownOutcome)
		}
	}
}

// writesApplied counts writes that the state machine has processed. writes is their total number,
// which includes the conflicts.
func (c *Counters) writesApplied(begun time.Time, writes, conflicts int) {
	c.Written.Add(uint64(writes - conflicts))
	c.Conflicts.Add(uint64(conflicts))
	c.WriteTimes.Since(begun, uint32(writes))
}

// writesFailed counts writes as not applied if err says so, and otherwise as having an unknown
// outcome.
func (c *Counters) writesFailed(writes int, err error) {
	count := &c.Unknown
	if errors.Is(err, errs.ErrNotApplied) {
		count = &c.NotApplied
	}
	count.Add(uint64(writes))
}

type uncountedKey struct{}

// Uncounted returns a context whose reads the metrics omit. It is for Skiff's own polling, so that an
// idle node shows no reads.
func Uncounted(ctx context.Context) context.Context {
	return context.WithValue(ctx, uncountedKey{}, true)
}

// Read counts one read.
func (c *Counters) Read(ctx context.Context, begun time.Time, consistency byte, err error) {
	if ctx.Value(uncountedKey{}) != nil {
		return
	}
	if err != nil && err != leveldb.ErrNotFound {
		c.readsAt(consistency).Failed.Add(1)
		if took := time.Since(begun); took >= c.slowAfter {
			c.slow(ctx, SlowRequest{Took: took, Err: err})
		}
		return
	}

	c.readsAt(consistency).OK.Add(1)
	if took := c.ReadTimes.Since(begun, 1); took >= c.slowAfter {
		c.slow(ctx, SlowRequest{Took: took})
	}
}

// readsAt returns the counters of a consistency level.
func (c *Counters) readsAt(consistency byte) *ReadCounters {
	if consistency > protocol.MaxConsistency {
		consistency = protocol.LinearizableReads // unknown levels are served as linearizable
	}
	return &c.Reads[consistency]
}

// ReportIfSlowUpdate reports a transaction whose attempts took at least slowAfter together. Each of
// them may be fast, while the call waits for its turn at a contended key.
func (c *Counters) ReportIfSlowUpdate(ctx context.Context, begun time.Time, attempts int, err error) {
	if took := time.Since(begun); took >= c.slowAfter && attempts > 1 {
		c.slow(ctx, SlowRequest{Took: took, Err: err, Attempts: attempts})
	}
}

// reportIfSlowWrite reports a write that took at least slowAfter, unless it is exempt. Background
// writes are exempt, because they are throttled on purpose.
func (c *Counters) reportIfSlowWrite(ctx context.Context, begun time.Time, exempt bool, index uint64, err error) {
	if took := time.Since(begun); took >= c.slowAfter && !exempt {
		c.slow(ctx, SlowRequest{Write: true, Took: took, Index: index, Err: err})
	}
}
