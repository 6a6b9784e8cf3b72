package replica

import (
	"sync/atomic"
	"time"

	"github.com/skiffdb/skiff/internal/base/limiter"
	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// The queues' load is sampled every second. These numbers of equal samples in a row start and end a
// reported overload. Two ignore the moment after an outage. Five keep a load that hovers around the
// capacity from filling the log.
const overloadStartsAfter, overloadEndsAfter = 2, 5

// backlogEndsAfter replaces overloadEndsAfter while the queues still hold writes back. After a writer
// has refused the excess, nobody gives up for as long as the callers' timeout, 10 s by default.
const backlogEndsAfter = 30

// overload is what a node reports about overload. It is safe for concurrent use.
type overload struct {
	active       atomic.Bool
	unsent, sent atomic.Uint64 // writes whose callers gave up
}

// Overloaded reports whether callers give up in this node's queues, because writes arrive faster than
// the cluster commits them.
func (r *Replica) Overloaded() bool { return r.overload.active.Load() }

// Flooded reports whether the writes of this process overload it; see [session.Writer.Flooded].
func (r *Replica) Flooded() bool { return r.writers.own.Flooded() }

// GaveUp returns the number of writes whose callers stopped waiting, before and after the write was
// sent.
func (r *Replica) GaveUp() (unsent, sent uint64) {
	return r.overload.unsent.Load(), r.overload.sent.Load()
}

// ClientGaveUp counts the writes of a command for which a client has stopped waiting.
func (r *Replica) ClientGaveUp(writes int) { r.overload.sent.Add(uint64(writes)) }

// countGaveUp implements session.Config.GaveUp.
func (r *Replica) countGaveUp(sent bool) {
	if sent {
		r.overload.sent.Add(1)
	} else {
		r.overload.unsent.Add(1)
	}
}

// watchOverload logs the start and the end of each overload, until the node stops.
func (r *Replica) watchOverload() {
	var began time.Time
	differing := 0 // samples in a row that differ from the reported state
	for range syncutil.Every(r.ctx, time.Second) {
		load := max(r.raft.Load(), r.writers.own.Load(), r.writers.byRole.Load(), r.writers.large.Load())
		overloaded := load == limiter.Overloaded

		differing++
		switch {
		case overloaded == r.Overloaded():
		case overloaded && differing >= overloadStartsAfter:
			began = time.Now()
			r.overload.active.Store(true)
			r.config.Logger.Warn("overloaded: writes arrive faster than the cluster commits them, and the excess fails; " +
				"reduce the load, and retry with a backoff")
		case load == limiter.Normal && differing >= overloadEndsAfter,
			load == limiter.Limited && differing >= backlogEndsAfter:
			r.overload.active.Store(false)
			r.config.Logger.Info("no longer overloaded", "after", time.Since(began).Round(time.Second))
		default:
			continue
		}
		differing = 0
	}
}
