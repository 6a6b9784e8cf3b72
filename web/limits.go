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
	limit, extra int // sizes of the regular pool, and of each extra pool

	mu                           sync.Mutex
	regular, lists, firstStreams int            // slots in use, per pool
	byCaller                     map[string]int // streams per caller; mu guards this and the counts above
}

// newStreamLimiter returns a limiter with limit regular slots. Each of the two extra pools has an
// eighth of that, at least 1 and at most 64.
func newStreamLimiter(limit int) *streamLimiter {
	return &streamLimiter{limit: limit, extra: min(max(limit/8, 1), 64), byCaller: map[string]int{}}
}

// Values for the list argument of [streamLimiter.acquire].
const (
	forList  = true
	forWatch = false
)

// acquire takes a slot, or fails with 503. list is true for a list, and false for a watch. The
// caller must call release.
func (s *streamLimiter) acquire(caller string, list bool) (release func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	pool := &s.regular
	switch {
	case s.regular < s.limit: // a regular slot is free
	case list && s.lists < s.extra:
		pool = &s.lists // extra slots for lists
	case s.byCaller[caller] == 0 && s.firstStreams < s.extra:
		pool = &s.firstStreams // extra slots for callers without any stream
	default:
		return nil, &statusError{http.StatusServiceUnavailable,
			errors.New("too many lists and watches at a time: close some, or try again at another node")}
	}

	*pool++
	s.byCaller[caller]++

	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		*pool--
		s.byCaller[caller]--
		if s.byCaller[caller] == 0 {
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

// activeSnapshot is a watch's initial snapshot that is being sent.
type activeSnapshot struct {
	started time.Time
	cancel  context.CancelFunc
}

// snapshotPreemptAfter is how long an initial snapshot may run before a new one can take its slot.
const snapshotPreemptAfter = 10 * time.Minute

// acquire takes a slot, and returns the context for the snapshot. If all slots are in use, it
// cancels the oldest snapshot if that has run for snapshotPreemptAfter, and otherwise fails with
// 503. The caller must call release.
func (s *snapshotLimiter) acquire(ctx context.Context) (_ context.Context, release func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if len(s.running) == s.limit {
		oldest := s.running[0]
		if time.Since(oldest.started) < snapshotPreemptAfter {
			return nil, nil, &statusError{http.StatusServiceUnavailable,
				errors.New("too many watches are receiving an initial snapshot: try again, here or at another node")}
		}
		oldest.cancel()
		s.running = s.running[1:]
	}

	ctx, cancel := context.WithCancel(ctx)
	snapshot := &activeSnapshot{time.Now(), cancel}
	s.running = append(s.running, snapshot)

	return ctx, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.running = slices.DeleteFunc(s.running, func(other *activeSnapshot) bool { return other == snapshot })
	}, nil
}
