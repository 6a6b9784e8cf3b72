package queue

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime/debug"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
)

// failure is what becomes of a job after a failed attempt.
type failure struct {
	err   error
	state state         // ready, scheduled or dead
	wait  time.Duration // the backoff, if scheduled
}

// attempt runs a claimed job under the context jobs, and records a failure under the session's ctx.
// The dispatcher deletes a job that has succeeded.
func (s *session) attempt(ctx, jobs context.Context, e *entry, isLost bool) {
	r := result{key: e.key}
	defer func() { s.results <- r }()

	err := ErrWorkerLost
	if !isLost {
		err = s.call(jobs, e)
	}

	switch {
	case err == nil:
		r.succeeded = true
	case ctx.Err() != nil: // the session is closed, so another one records the job as lost
	case jobs.Err() != nil && !isLost: // a shutdown is not the job's fault, so Retry is not asked
		s.release(ctx, e, failure{err: err, state: ready})
	default:
		s.release(ctx, e, s.decide(e.attempts, err))
	}
}

// call decodes a job and calls its function. It returns a panic as an error.
func (s *session) call(ctx context.Context, e *entry) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
		}
	}()
	return s.handle(ctx, s, e)
}

// decide applies Options.Retry.
func (s *session) decide(attempt int, err error) failure {
	wait, again := s.Retry(attempt, err)
	if !again {
		return failure{err: err, state: dead}
	}

	if errors.Is(err, ErrWorkerLost) {
		wait = max(wait, wait+rand.N(maxJitter(s.TTL, attempt))) // the sum can overflow
	}
	return failure{err: err, state: scheduled, wait: wait}
}

// maxJitter bounds the random delay of a lost job. A job that crashes its process late overlaps its
// long neighbours again unless the delays differ by more than they run, so the bound grows. It stops
// at 32 times the TTL, which is eight minutes by default.
func maxJitter(ttl time.Duration, attempt int) time.Duration {
	doublings := min(max(attempt-1, 0), 5)
	return min(ttl, 24*time.Hour) << doublings // a TTL of years would overflow
}

// release gives up the claim of a job that has failed. It tries until the session is closed.
func (s *session) release(ctx context.Context, e *entry, f failure) {
	log := s.Logger.With("job", e.id, "attempt", e.attempts, "err", f.err)
	for ctx.Err() == nil {
		switch err := s.recordFailure(ctx, e, f); {
		case err == nil && f.state == dead:
			log.Error("job has failed, and is now a dead letter")
			return
		case err == nil:
			log.Warn("job has failed, and will run again", "wait", f.wait)
			return
		case s.isFatal(err):
			s.abort(err)
		case errors.Is(err, skiff.ErrConflict): // by Done, an earlier try of this write, or another worker
			log.Warn("job has failed, but this worker no longer has it")
			return
		default:
			s.pause(ctx, err)
		}
	}
}

func (s *session) recordFailure(ctx context.Context, e *entry, f failure) error {
	next := header{state: f.state, time: e.time, id: e.id, attempts: e.attempts}
	if f.state != ready { // a job that is handed over keeps its place
		now, err := s.db.Now(ctx)
		if err != nil {
			return err
		}
		next.time = now.Add(f.wait)
	}

	write := func(value []byte) error {
		batch := new(leveldb.Batch)
		move(batch, e.key, s.keys.job(next), value)
		_, err := s.db.WriteIf(ctx, batch, skiff.IfPresent([]byte(e.key)))
		return err
	}

	payload, _ := splitValue(e.value)
	err := write(withFailure(payload, f.err))
	if errors.Is(err, skiff.ErrTooLarge) { // the payload leaves no room for the error's text
		return write(payload)
	}
	return err
}
