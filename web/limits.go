package web

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"
)

// streamLimiter limits the number of concurrent lists and watches. Beyond the regular limit there
// are two pools of extra slots: one for lists, and one for callers without any stream. So one
// caller's watches cannot lock out lists or other callers.
type streamLimiter struct {
	limit, extra int

	mu                           sync.Mutex
	regular, lists, firstStreams int            // slots in use, per pool
	byCaller                     map[string]int // streams per caller; mu guards this and the counts above
}

func newStreamLimiter(most int) *streamLimiter {
	return &streamLimiter{limit: most, extra: min(max(most/8, 1), 64), byCaller: map[string]int{}}
}

// enter takes a slot, or fails with 503. The caller must call leave.
func (s *streamLimiter) enter(caller string, list bool) (leave func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	taken := &s.regular
	switch {
	case s.regular < s.limit:
	case list && s.lists < s.extra:
		taken = &s.lists
	case s.byCaller[caller] == 0 && s.firstStreams < s.extra:
		taken = &s.firstStreams
	default:
		return nil, &statusError{http.StatusServiceUnavailable, errors.New("too many lists and watches at a time: close some, or try again at another node")}
	}
	*taken++
	s.byCaller[caller]++
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		*taken--
		if s.byCaller[caller]--; s.byCaller[caller] == 0 {
			delete(s.byCaller, caller)
		}
	}, nil
}

// snapshotLimiter limits how many watches send an initial snapshot concurrently.
type snapshotLimiter struct {
	limit int

	mu      sync.Mutex
	running []*activeSnapshot // oldest first; guarded by mu
}

type activeSnapshot struct {
	started time.Time
	cancel  context.CancelFunc
}

// snapshotPreemptAfter is how long an initial snapshot may run before a new one can take its slot.
const snapshotPreemptAfter = 10 * time.Minute

// begin takes a slot, and returns the context for the snapshot. If all slots are in use, it cancels
// the oldest snapshot if that has run for snapshotPreemptAfter, and otherwise fails with 503. The
// caller must call leave.
func (c *snapshotLimiter) begin(ctx context.Context) (_ context.Context, leave func(), err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.running) == c.limit {
		oldest := c.running[0]
		if time.Since(oldest.started) < snapshotPreemptAfter {
			return nil, nil, &statusError{http.StatusServiceUnavailable, errors.New("too many watches are receiving an initial snapshot: try again, here or at another node")}
		}
		oldest.cancel()
		c.running = c.running[1:]
	}
	ctx, end := context.WithCancel(ctx)
	this := &activeSnapshot{time.Now(), end}
	c.running = append(c.running, this)
	return ctx, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.running = slices.DeleteFunc(c.running, func(other *activeSnapshot) bool { return other == this })
	}, nil
}
