package lock

import (
	"context"
	"fmt"
	"log/slog"
	"runtime/debug"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/once"
	"github.com/skiffdb/skiff/internal/addon/permanent"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/client"
)

const (
	firstBackoff = time.Second
	maxBackoff   = 5 * time.Minute

	// longestSleep bounds the wait for the next period, because the cluster's clock can be
	// corrected, and a machine's timers stop while it is suspended.
	longestSleep = time.Hour

	// saveTimeout is how long a success may take to be recorded, also at a shutdown.
	saveTimeout = 10 * time.Second
)

// Every runs fn once in each period, in one of the processes that call Every with this name, until
// ctx is done. Periods begin at multiples of period on the cluster's clock, as for
// [time.Time.Truncate], so 24 hours begin at midnight UTC. The first run is due at once, and missed
// periods cause one run. A run counts for the period in which it began.
//
// fn runs under the lock of that name, so it runs in one process at a time. Its context is canceled
// when ctx is done, and before the lock expires. Once the lock is lost, writes through fenced fail;
// see [skiff.DB.While].
//
// After an error, a panic, a crash or a lost lock, fn runs again in the same period, even if it has
// done its work. So it must be idempotent. Each process doubles its backoff from a second to five
// minutes, or to the period if that is shorter. fn does not run while the disks are too full to
// record it.
//
// Every outlasts outages, waits for an expired certificate to be renewed, and logs errors with
// [slog.Default]. It returns nil once ctx is done, or an error that no retry can fix, such as
// [skiff.ErrDenied] or that of an embedded node that has stopped. It never returns an error of fn.
// An empty name, or a period that is not positive, gives a [*skiff.OptionError].
func Every(
	ctx context.Context, db *skiff.DB, name string, period time.Duration,
	fn func(ctx context.Context, fenced *skiff.DB) error,
) error {
	switch {
	case name == "":
		return &skiff.OptionError{Field: "name", Reason: "is empty"}
	case period <= 0:
		return &skiff.OptionError{Field: "period", Reason: fmt.Sprintf("is %v, but must be positive", period)}
	}

	job := periodicJob{db: db, name: name, period: period, fn: fn}
	for backoff := firstBackoff; ctx.Err() == nil; {
		next, err := job.runIfDue(ctx)
		wait := time.Until(next)

		switch {
		case err == nil || ctx.Err() != nil:
			backoff = firstBackoff
		case permanent.Is(db, err):
			return err
		default:
			wait = min(backoff, period)
			backoff = min(2*backoff, maxBackoff)
			slog.WarnContext(ctx, "periodic job has failed, and will run again", "lock", name, "wait", wait, "err", err)
		}
		syncutil.Sleep(ctx, min(wait, longestSleep))
	}
	return nil //nolint:nilerr // the caller has asked for the shutdown
}

// periodicJob has the arguments of Every.
type periodicJob struct {
	db     *skiff.DB
	name   string
	period time.Duration
	fn     func(ctx context.Context, fenced *skiff.DB) error
}

// runIfDue takes the lock, and runs the job unless it has succeeded in this period. It returns when
// the next period begins, on this machine's clock.
func (j periodicJob) runIfDue(ctx context.Context) (next time.Time, err error) {
	// Refused credentials can be renewed. The watches of fn keep the default, and fail.
	jobLock, err := Take(client.RetryRefusals(ctx), j.db, j.name, Options{})
	if err != nil {
		return next, err
	}
	defer jobLock.Close(ctx) //nolint:errcheck // otherwise it expires

	holding, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(jobLock.Context(), func() { cancel(context.Cause(jobLock.Context())) })()

	record := once.New(j.db, j.name)
	r, err := record.Read(holding)
	if err != nil {
		return next, err
	}

	begin := r.Now.Truncate(j.period)
	next = time.Now().Add(begin.Add(j.period).Sub(r.Now))

	// A success far in the future comes from a wrong clock, and must not stop the job until then.
	if !r.Last.Before(begin) && r.Last.Sub(r.Now) < j.period {
		return next, nil
	}

	if err := record.CheckSpace(holding, r.Now); err != nil {
		return next, err
	}
	if err := j.call(holding, j.db.While(jobLock.Condition())); err != nil {
		return next, jobError{err}
	}
	return next, record.Save(ctx, r.Now, jobLock.Condition(), saveTimeout)
}

// call calls the function, and returns a panic as an error. A panic that exits the process releases
// the lock first. All replicas would then run the job and crash in turn, with their embedded nodes.
func (j periodicJob) call(ctx context.Context, fenced *skiff.DB) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
		}
	}()
	return j.fn(ctx, fenced)
}

// jobError is an error of the function of Every. It can come from any handle or system, so it says
// nothing about the handle of Every. It does not unwrap, so it is never permanent.
type jobError struct{ error }
