package latency

import (
	"sync"
	"time"
)

// History records when a node recently had a leader, and when it applied which entries. It is used
// to break down the time of a slow request. It is safe for concurrent use. The zero value is ready
// to use, and starts without a leader.
type History struct {
	mu           sync.Mutex
	periods      [32]span // ring of the periods in which the node had a leader
	newestPeriod int      // index of the newest period, which is open while hasLeader is set
	hasLeader    bool
	batches      [128]batch // ring of the most recently applied batches
	nextBatch    int        // next index to write in batches
}

// span is a period of time.
type span struct{ from, to time.Time }

// batch describes log entries that were applied together.
type batch struct {
	first, last uint64    // log indexes; 0 in an unused batch
	logged      time.Time // when the leader appended the first entry; zero if unknown
	applied     span
}

// Leader records whether the node knows a leader. Repeated calls with the same value have no
// effect.
func (h *History) Leader(known bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if known == h.hasLeader {
		return
	}

	now := time.Now()
	h.hasLeader = known
	if known {
		h.newestPeriod = (h.newestPeriod + 1) % len(h.periods)
		h.periods[h.newestPeriod] = span{from: now}
	} else {
		h.periods[h.newestPeriod].to = now
	}
}

// Applied records that the entries from index first to last were applied between begun and now.
// logged is when the leader appended the first entry to its log.
func (h *History) Applied(first, last uint64, logged, begun time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.batches[h.nextBatch] = batch{first: first, last: last, logged: logged, applied: span{from: begun, to: time.Now()}}
	h.nextBatch = (h.nextBatch + 1) % len(h.batches)
}

// Times is the breakdown of a request's duration.
type Times struct {
	Leader time.Duration // while the node had no leader
	Queue  time.Duration // before the entry was in the log
	Commit time.Duration // from the append until applying started
	Apply  time.Duration
}

// Of breaks down the duration of a request that has just finished. index is the log index of the
// request's entry, or 0 if there is no known entry. mayBeLogged says whether the request may have
// reached the log. Time that the history cannot attribute counts as Commit if mayBeLogged is true,
// and as Queue otherwise.
func (h *History) Of(took time.Duration, index uint64, mayBeLogged bool) Times {
	h.mu.Lock()
	defer h.mu.Unlock()

	now := time.Now()
	request := span{now.Add(-took), now}
	t := Times{Leader: took - h.withLeader(request)}
	rest := took - t.Leader

	if b, found := h.batchOf(index); found {
		t.Apply = min(b.applied.overlap(request), rest)
		rest -= t.Apply
		if !b.logged.IsZero() && !b.logged.After(b.applied.from) { // otherwise the leader's clock is ahead
			t.Commit = min(span{b.logged, b.applied.from}.overlap(request), rest)
			t.Queue = rest - t.Commit
			return t
		}
	}

	if mayBeLogged {
		t.Commit = rest
	} else {
		t.Queue = rest
	}
	return t
}

// withLeader returns for how much of s the node had a leader.
func (h *History) withLeader(s span) (with time.Duration) {
	for i, period := range h.periods {
		if h.hasLeader && i == h.newestPeriod {
			period.to = s.to // the period is still open
		}
		with += period.overlap(s)
	}
	return with
}

// batchOf returns the remembered batch that contains a log index. Index 0 is in no batch.
func (h *History) batchOf(index uint64) (batch, bool) {
	for _, b := range h.batches {
		if index > 0 && b.first <= index && index <= b.last {
			return b, true
		}
	}
	return batch{}, false
}

// overlap returns the length of the overlap of s and other.
func (s span) overlap(other span) time.Duration {
	if s.from.Before(other.from) {
		s.from = other.from
	}
	if s.to.After(other.to) {
		s.to = other.to
	}
	return max(s.to.Sub(s.from), 0)
}
