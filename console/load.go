package console

import (
	"time"

	"github.com/skiffdb/skiff"
)

// maxPollGap is the longest time between two polls for which a page counts as continuously open.
const maxPollGap = 10 * time.Second

// load is the request rate and latency of one or more nodes over an interval. An operation counts
// at the node that received it, not at the leader, so the loads of all members add up to the
// cluster's.
type load struct {
	writes, reads float64       // per second
	failedWrites  float64       // per second; they do not count in writes
	p50, p99      time.Duration // write latency in the last minute; the highest among the nodes
}

// loadOf returns the load between two reports of a node. It is zero if the uptime has not grown, as
// after a restart.
func loadOf(before, now skiff.Stats) load {
	seconds := (now.Uptime - before.Uptime).Seconds()
	if seconds <= 0 {
		return load{}
	}
	return load{
		writes:       increase(before.Writes.OK, now.Writes.OK) / seconds,
		reads:        increase(before.Reads.Total().OK, now.Reads.Total().OK) / seconds,
		failedWrites: increase(failures(before.Writes), failures(now.Writes)) / seconds,
		p50:          now.Writes.Latency.P50,
		p99:          now.Writes.Latency.P99,
	}
}

// failures returns the number of failed writes. A conflict is a result, and no failure.
func failures(w skiff.WriteStats) uint64 { return w.NotApplied + w.Unknown }

// commitRate returns the log entries per second that the cluster has committed between two reports
// of any one member.
func commitRate(before, now skiff.Stats) float64 {
	seconds := (now.Uptime - before.Uptime).Seconds()
	if seconds <= 0 || before.CommitIndex == 0 { // a node learns the commit index after its start
		return 0
	}
	return increase(before.CommitIndex, now.CommitIndex) / seconds
}

// increase returns how much a counter has grown, or 0 if it is lower than before.
func increase(before, now uint64) float64 { return float64(now - min(before, now)) }

// plus returns the load of both. Quantiles cannot be added, so it keeps the worse ones.
func (l load) plus(other load) load {
	return load{
		writes:       l.writes + other.writes,
		reads:        l.reads + other.reads,
		failedWrites: l.failedWrites + other.failedWrites,
		p50:          max(l.p50, other.p50),
		p99:          max(l.p99, other.p99),
	}
}

// times returns the load with its rates multiplied by a factor.
func (l load) times(factor float64) load {
	l.writes *= factor
	l.reads *= factor
	l.failedWrites *= factor
	return l
}

// failureWindow counts a member's failed writes in consecutive periods.
type failureWindow struct {
	start   time.Time
	before  skiff.WriteStats // the counters at start
	failing bool             // the result of the last complete period
}

// update records a member's counters, and reports whether too many of its writes failed in the last
// complete period. The limits are those of the alert SkiffWritesFail: five writes, and 5%.
func (w *failureWindow) update(writes skiff.WriteStats, now time.Time) (failing bool) {
	const period = 20 * time.Second
	age := now.Sub(w.start)
	if age < period {
		return w.failing
	}

	failed := increase(failures(w.before), failures(writes))
	total := failed + increase(w.before.OK+w.before.Conflict, writes.OK+writes.Conflict)
	isRecent := age < period+maxPollGap // otherwise no page was open
	*w = failureWindow{start: now, before: writes, failing: isRecent && failed >= 5 && failed > total/20}
	return w.failing
}

// peerLoad averages the load of the other members from one sample to the next. It is known only
// while a page is open, since nothing polls them otherwise.
type peerLoad struct {
	sum      load    // totals since the latest sample: operation counts, not rates
	seconds  float64 // the time that sum covers
	average  load    // the result of the latest take
	polledAt time.Time
}

// add records l, the other members' request rates between the polls at previous and now. It ignores
// a gap longer than maxPollGap, during which no page was open.
func (p *peerLoad) add(l load, previous, now time.Time) {
	if now.Sub(previous) > maxPollGap {
		return
	}
	seconds := now.Sub(previous).Seconds()
	// Turn the write and read rates into counts, so that take can average them over time.
	p.sum = p.sum.plus(l.times(seconds))
	p.seconds += seconds
	p.polledAt = now
}

// take returns the average since its last call, and whether a page is open. If no poll has finished
// since then, for example because it waits for an unreachable member, take repeats the previous
// average.
func (p *peerLoad) take(now time.Time) (l load, known bool) {
	if p.seconds > 0 {
		p.average = p.sum.times(1 / p.seconds)
		p.sum = load{}
		p.seconds = 0
	}
	if now.Sub(p.polledAt) > maxPollGap {
		return load{}, false
	}
	return p.average, true
}
