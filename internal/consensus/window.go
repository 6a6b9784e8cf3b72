package consensus

import (
	"sync"
	"time"
)

const (
	minWindow, maxWindow = 2, 8                   // requests in flight to one follower
	maxInFlight          = 32                     // the same, including the requests that are full
	minWriteTime         = 250 * time.Microsecond // assumed, even if the follower is faster
)

// appendWindow limits the requests in flight on a replication pipeline.
//
// A follower syncs its log once per request. So two requests, raft's default, are best while the
// network is faster than the disk: further entries wait, and share a request. To a distant follower
// they would wait for half a round trip. The window therefore grows by as many requests as the
// follower can write during one round trip. Whatever a request takes beyond the round trip counts as
// its write time, so a queue at the disk or on the link shrinks the window.
//
// Requests that were sent cannot be merged. If the disk suddenly slows down, each still costs a sync,
// and later writes wait for all of them. With 8, syncs of a second still fit into the default request
// timeout. A window of that size is spread evenly over the round trip, so an entry waits for at most a
// seventh of it. A full request could not be merged anyway, so it neither counts towards the 8 nor waits.
//
// Heartbeats measure the round trip. They wait in the link's queue too, so they can raise the
// estimate only while no entries are in flight. If a route gets longer under continuous writes, the
// window stays too small until they pause.
//
// It is safe for concurrent use.
type appendWindow struct {
	latestAck  func() Ack // the follower's latest heartbeat
	maxEntries int        // of a full request

	mu        sync.Mutex
	inFlight  int           // requests without a reply
	writes    int           // those of them that have entries
	full      int           // those of them that are full
	idleSince time.Time     // when the latest request with entries got its reply
	roundTrip time.Duration // of the link without a queue
	growth    int           // the window minus minWindow
}

// sent counts a request that is about to be sent.
func (w *appendWindow) sent(entries int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.inFlight++
	if entries == 0 {
		return
	}
	ack := w.latestAck()
	if onIdleLink := w.writes == 0 && !ack.Sent.Before(w.idleSince); onIdleLink || ack.took < w.roundTrip {
		w.roundTrip = ack.took
	}
	w.writes++
	if entries == w.maxEntries {
		w.full++
	}
}

// answered counts the reply to a request, and adapts the window to the time that it took.
func (w *appendWindow) answered(entries int, took time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.inFlight--
	w.roundTrip = min(w.roundTrip, took)
	if entries == 0 {
		return
	}
	w.writes--
	if entries == w.maxEntries {
		w.full--
	}
	w.idleSince = time.Now()
	writeTime := max(took-w.roundTrip, minWriteTime)
	w.growth = int(min(w.roundTrip/writeTime, maxInFlight-minWindow))
}

func (w *appendWindow) isFull() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.inFlight >= min(minWindow+w.growth, maxWindow+w.full)
}

// gapAfter returns how long to wait after a request. The reply to the first of maxWindow
// requests is due just as the last one is sent.
func (w *appendWindow) gapAfter(entries int) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if entries == 0 || entries == w.maxEntries || minWindow+w.growth < maxWindow {
		return 0
	}
	return w.roundTrip / (maxWindow - 1)
}
