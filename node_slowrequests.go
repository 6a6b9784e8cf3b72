package skiff

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"sync/atomic"
	"time"

	"github.com/skiffdb/skiff/internal/base/latency"
	"github.com/skiffdb/skiff/internal/base/logutil"
	"github.com/skiffdb/skiff/internal/node/database"
)

// slowRequestInterval is the shortest time between two reports of slow requests.
const slowRequestInterval = 20 * time.Second

// RequestTimes is the latency breakdown of a slow read or write. The parts add up to Total.
type RequestTimes struct {
	Request string        `json:"request"` // "read", "write", or "update" for a [DB.Update] with retries
	Total   time.Duration `json:"total"`
	Leader  time.Duration `json:"leader"` // waiting for a leader
	// Queue is the time that a write waited behind other requests before it reached the leader's
	// log. For a read or an update, it is all time not counted in Leader.
	Queue time.Duration `json:"queue"`
	// Commit is the time from the append to the leader's log until the write was committed. On a
	// follower, it can include time in the leader's queue.
	Commit time.Duration `json:"commit"`
	Apply  time.Duration `json:"apply"`           // applying the write to the state
	Error  string        `json:"error,omitempty"` // set if the request failed

	Attempts int `json:"attempts,omitempty"` // of an update
}

// LatestSlowRequest is the last slow request that a node has reported; see [Timing.SlowRequest].
// Its Error field is always empty; the [SlowRequest] event includes the error.
type LatestSlowRequest struct {
	RequestTimes
	Ago time.Duration `json:"ago"` // time since the request finished
}

// slowRequest is a reported slow request and the time at which it finished.
type slowRequest struct {
	RequestTimes
	ended time.Time
}

// slowAfter returns how long a request may take before it is reported.
func (o *Options) slowAfter() time.Duration {
	if o.SlowRequest < 0 {
		return math.MaxInt64
	}
	return o.SlowRequest
}

// slowRequestReporter logs a node's slow requests with their latency breakdown, and remembers the
// last report for [Stats]. It is safe for concurrent use.
type slowRequestReporter struct {
	logger *slog.Logger
	emit   func(Event)

	history    latency.History // recent leader changes and applied entries, for the breakdown
	limiter    logutil.RepeatFilter
	suppressed atomic.Uint64               // slow requests that were not reported since the last report
	last       atomic.Pointer[slowRequest] // nil before the first report
}

// report logs a slow request and emits SlowRequest. Within slowRequestInterval of the previous
// report, it only counts the request.
func (s *slowRequestReporter) report(ctx context.Context, r database.SlowRequest) {
	if !s.limiter.First("slow request", slowRequestInterval) {
		s.suppressed.Add(1)
		return
	}

	mayBeInRaftLog := r.Write && !errors.Is(r.Err, ErrNotApplied)
	parts := s.history.Of(r.Took, r.Index, mayBeInRaftLog)
	times := RequestTimes{
		Request: "read",
		Total:   r.Took,
		Leader:  parts.Leader,
		Queue:   parts.Queue,
		Commit:  parts.Commit,
		Apply:   parts.Apply,
	}
	if r.Write {
		times.Request = "write"
	}
	if r.Attempts > 0 {
		times.Request, times.Attempts = "update", r.Attempts
	}

	others := s.suppressed.Swap(0)
	// In JSON, "leader" must be a string, because it is an address in other records.
	log := s.logger.With("request", times.Request, "total", times.Total, "leader", times.Leader.String(),
		"queue", times.Queue, "commit", times.Commit, "apply", times.Apply, "others", others)
	if r.Attempts > 0 {
		log = log.With("attempts", r.Attempts)
	}
	if r.Err != nil {
		times.Error = r.Err.Error()
		log = log.With("err", r.Err)
	}
	log.WarnContext(ctx, "slow request") // a tracing handler takes the trace ID from ctx

	redacted := times
	redacted.Error = "" // the error can contain a key, and every role may read Stats
	s.last.Store(&slowRequest{RequestTimes: redacted, ended: time.Now()})
	s.emit(SlowRequest{Times: times, Others: others})
}

// latest returns the last reported slow request, or nil.
func (s *slowRequestReporter) latest() *LatestSlowRequest {
	latest := s.last.Load()
	if latest == nil {
		return nil
	}
	return &LatestSlowRequest{RequestTimes: latest.RequestTimes, Ago: time.Since(latest.ended)}
}
