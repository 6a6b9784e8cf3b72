package web

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"
)

// streamLimiter limits how many lists and watches run at a time. If one caller's watches have taken all places, there are some more for lists, and
// for callers that have none.
type streamLimiter struct {
	limit, extra int

	mu                           sync.Mutex
	regular, lists, firstStreams int            // places that are taken
	byCaller                     map[string]int // by caller; guarded by mu, as those above
}

func newStreamLimiter(most int) *streamLimiter {
	return &streamLimiter{limit: most, extra: min(max(most/8, 1), 64), byCaller: map[string]int{}}
}

// enter takes a place. The caller of enter calls leave.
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

// snapshotLimiter limits how many watches send a copy of the state at a time.
type snapshotLimiter struct {
	limit int

	mu      sync.Mutex
	running []*activeSnapshot // the oldest first; guarded by mu
}

type activeSnapshot struct {
	started time.Time
	cancel  context.CancelFunc
}

// snapshotPreemptAfter is how long a copy may take while others wait for its place.
const snapshotPreemptAfter = 10 * time.Minute

// begin takes a place, that of the oldest copy if need be. Then the context of that one ends. The caller calls leave.
func (c *snapshotLimiter) begin(ctx context.Context) (_ context.Context, leave func(), err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.running) == c.limit {
		oldest := c.running[0]
		if time.Since(oldest.started) < snapshotPreemptAfter {
			return nil, nil, &statusError{http.StatusServiceUnavailable, errors.New("too many copies of the state at a time: try again, here or at another node")}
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
