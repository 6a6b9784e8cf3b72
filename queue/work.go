package queue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/permanent"
	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// ErrWorkerLost is the failure of an attempt whose worker has crashed, has lost its lease, or
// belongs to another cluster. [Options.Retry] gets it.
var ErrWorkerLost = errors.New("queue: the job's worker has died or lost its lease")

// Options configures [Queue.Work].
type Options struct {
	// Concurrency is the number of jobs that run at a time in this call. Default 16, at most 65,536.
	Concurrency int

	// TTL is how long a crashed or unreachable process keeps its jobs. Default 15 s, at least 1 s.
	TTL time.Duration

	// Retry returns the backoff after a failed attempt. Without again, the job becomes a dead letter.
	// The default allows 20 attempts, and doubles its wait from a second to an hour, with jitter.
	// Retry must be safe for concurrent use.
	//
	// After [ErrWorkerLost], a job waits longer, at random: up to TTL after its first attempt, and
	// twice as long after each further one, to at most 32 times TTL. That separates a job that has
	// crashed its process from the jobs that ran beside it.
	Retry func(attempt int, err error) (wait time.Duration, again bool)

	// Logger gets the failures of jobs and of the worker. Default [slog.Default].
	Logger *slog.Logger
}

// maxConcurrency keeps the keys of all finished jobs within one batch.
const maxConcurrency = 1 << 16

func (o Options) withDefaults() (Options, error) {
	o.Concurrency = cmp.Or(o.Concurrency, 16)
	o.TTL = cmp.Or(o.TTL, 15*time.Second)
	o.Logger = cmp.Or(o.Logger, slog.Default())
	if o.Retry == nil {
		o.Retry = defaultRetry
	}

	switch {
	case o.Concurrency < 0 || o.Concurrency > maxConcurrency:
		return o, &skiff.OptionError{Field: "Concurrency", Reason: fmt.Sprint("must be from 1 to ", maxConcurrency)}
	case o.TTL < time.Second:
		return o, &skiff.OptionError{Field: "TTL", Reason: "must be at least one second"}
	}
	return o, nil
}

func defaultRetry(attempt int, _ error) (time.Duration, bool) {
	doublings := min(max(attempt-1, 0), 12) // 2^12 s is over an hour
	wait := min(time.Second<<doublings, time.Hour)
	return wait/2 + rand.N(wait), attempt < 20
}

// Work calls fn for due jobs, roughly in order, until ctx is done. If fn returns nil, the job is
// removed. An error, a panic, a value that does not decode, and a crash of the process all count as
// a failed attempt; see [Options.Retry].
//
// A job has no deadline, so fn must bound its own calls. Its context is canceled before the
// worker's lease expires. When ctx is done, running jobs get ten seconds before their contexts are
// canceled. Those that fail then are due again at once. Work returns when all calls of fn have.
//
// A job that exceeds the [skiff.Limits] of this handle is logged, and left to other workers.
//
// Work outlasts outages. It waits while the queue belongs to another cluster, and for an expired
// certificate to be renewed. It returns nil once ctx is done, or an error that no retry can fix,
// such as [skiff.ErrDenied] or that of an embedded node that has stopped.
func (q *Queue[V]) Work(ctx context.Context, o Options, fn func(ctx context.Context, job *Job[V]) error) error {
	o, err := o.withDefaults()
	if err = cmp.Or(q.invalid, err); err != nil {
		return err
	}
	o.Logger = o.Logger.With("queue", string(q.keys))

	w := &worker{
		Options: o,
		db:      q.db.WithConsistency(skiff.LinearizableReads).WithCommit(skiff.CommitQuorum),
		keys:    q.keys,
		results: make(chan result, o.Concurrency),
		claims:  map[string]bool{},
	}
	w.handle = func(ctx context.Context, s *session, e *entry) error {
		job, err := decode[V](q.db.While(s.own.condition()).While(s.isAlive()), e)
		if err != nil {
			return err
		}
		return fn(ctx, job)
	}
	return w.work(ctx)
}

// worker is one call of Work. It runs one session after another. A job that ignores its context can
// outlive its session. It does not delay the next one, but still counts towards Concurrency.
type worker struct {
	Options
	db     *skiff.DB
	keys   layout
	handle func(ctx context.Context, s *session, claimed *entry) error

	goroutines sync.WaitGroup
	results    chan result // has room for all running jobs

	// Only the goroutine of Work uses these.
	running  int             // attempts whose result has not been received
	finished []string        // keys of jobs that have succeeded, for the next write to delete
	claims   map[string]bool // keys of the running and the finished jobs
}

// result is the end of an attempt.
type result struct {
	key       string
	succeeded bool
}

func (w *worker) work(ctx context.Context) error {
	defer w.goroutines.Wait()

	for ctx.Err() == nil {
		s, err := w.awaitSession(ctx)
		if err == nil {
			err = s.run(ctx)
		}
		if permanent.Is(w.db, err) && ctx.Err() == nil {
			return fmt.Errorf("queue %q: %w", w.keys, err)
		}
		w.pause(ctx, err)
	}
	return nil //nolint:nilerr // the caller has asked for the shutdown
}

// finish takes note of a result.
func (w *worker) finish(r result) {
	w.running--
	if r.succeeded {
		w.finished = append(w.finished, r.key)
	} else {
		delete(w.claims, r.key)
	}
}

// pause logs an error of the worker, and waits before the next try.
func (w *worker) pause(ctx context.Context, err error) {
	if ctx.Err() == nil {
		w.Logger.Warn("queue retries in a second", "err", err)
		syncutil.Sleep(ctx, time.Second)
	}
}
