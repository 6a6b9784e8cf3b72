package sites

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/daemon"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/client"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/skiffprom"
)

// mirrorCommand holds the flags and the state of "skiff mirror", which replicates in this process.
type mirrorCommand struct {
	e         *cli.Env
	endpoints *mirrorEndpoints
	selection *mirrorSelection
	options   mirror.Options
	every     time.Duration // --every: pause between two catch-ups; 0 means connect only once
	http      string        // address for /metrics

	status atomic.Pointer[mirror.Status] // the latest one, for the metrics

	started     bool // the latest run has passed its checks, and reported progress
	everStarted bool // some run has done so

	// What dropExpiredConsent knows of the target's keys since the command began.
	wasCopy          bool             // they have been a read-only copy at some time
	firstStatuses    *[]mirror.Status // of their mirrors; nil until the target has answered
	unreachableSince time.Time        // start of the first attempt, if the target did not answer it
}

// run validates the flags, serves the metrics, and runs the mirror. An interrupt is an error only
// with --once, whose exit code 0 says that the target has caught up.
func (r *mirrorCommand) run(ctx context.Context) error {
	o := &r.options
	if err := r.selection.apply(o); err != nil {
		return err
	}
	into, err := r.endpoints.into.parse()
	if err != nil {
		return err
	}
	o.Into = o.Prefix
	if into != nil {
		o.Into = into
	}
	if o.Accept != "" && o.OnDifference == mirror.Stop {
		return cli.Usagef("--accept needs --merge or --replace")
	}
	if r.every < 0 || r.every > 0 && o.Once {
		return cli.Usagef("--every needs a positive interval, and contradicts --once")
	}

	server, err := (&daemon.HTTPOptions{Address: r.http}).ListenWithRetry(
		ctx, r.e, daemon.MetricsHandler(skiffprom.NewMirror(r.latestStatus)), nil,
	)
	if err != nil {
		return err
	}

	runsUntilInterrupted := !o.Once // repeat also sets Once for --every
	err = r.repeat(ctx)
	if runsUntilInterrupted && ctx.Err() != nil {
		err = nil
	}
	return errors.Join(err, server.Close())
}

// latestStatus returns the status that the mirror last reported, or only its prefix before that.
func (r *mirrorCommand) latestStatus() mirror.Status {
	if s := r.status.Load(); s != nil {
		return *s
	}
	return mirror.Status{Into: r.options.Into}
}

// reconnectInterval is the pause after a failed run of a continuous mirror.
const reconnectInterval = 10 * time.Second

// repeat runs the mirror once, continuously or, with --every, periodically. A temporary error is only
// reported, and the next run tries again.
func (r *mirrorCommand) repeat(ctx context.Context) error {
	if r.options.Once {
		return r.runOnce(ctx)
	}

	// With --every, each call of runOnce returns when it has caught up. Options.Every keeps
	// mirrors of other sources out of the target's keys between the calls.
	r.options.Once = r.every > 0
	r.options.Every = r.every

	for {
		r.started = false
		err := r.runOnce(ctx)
		r.everStarted = r.everStarted || r.started || err == nil
		if err != nil {
			if ctx.Err() != nil || !r.isTemporary(err) {
				return err
			}
			r.reportFailure(err)
		}

		if r.every == 0 {
			r.options.OnDifference = mirror.Stop // the copy may be promoted before the next run
		}
		if !syncutil.Sleep(ctx, cmp.Or(r.every, reconnectInterval)) {
			return ctx.Err()
		}
	}
}

// isTemporary reports whether a later run may succeed after err. Credentials that have never worked
// are a mistake in the command line. Others are being replaced, as in a rotation.
func (r *mirrorCommand) isTemporary(err error) bool {
	failure, ok := errors.AsType[*skiff.Error](err)
	cannotConnect := ok && failure.Op == "dial"
	badTokenFile := cli.OutcomeOf(err).Kind == "usage" // unlike a flag, that file can change between runs

	switch {
	case errors.Is(err, skiff.ErrUnreachable), errors.Is(err, skiff.ErrNoLeader):
		return r.everStarted || r.every > 0
	case cannotConnect, badTokenFile, client.IsCredentialRefusal(err):
		return r.everStarted
	case errors.Is(err, skiff.ErrDenied):
		// On an open connection, a revoked token looks like a lost permission. The next run tells them
		// apart: it either cannot connect, or is denied before it starts.
		return r.started
	}
	return false
}

// reportFailure shows the error of a run on standard error and in the metrics.
func (r *mirrorCommand) reportFailure(err error) {
	cli.Report(r.e.Stderr, err, false)
	failed := r.latestStatus()
	failed.Trouble = err
	r.status.Store(&failed)
}

// runOnce connects to source and target, and calls mirror.Run. It shows a progress bar while keys
// are copied, and prints a line when replication stalls and when it continues.
func (r *mirrorCommand) runOnce(ctx context.Context) error {
	if err := r.lookAtTarget(ctx); err != nil {
		return err
	}

	return r.endpoints.withSourceAndTarget(ctx, true, func(source *skiff.DB, target mirror.Target) error {
		if err := r.dropExpiredConsent(ctx, target); err != nil {
			return err
		}
		o := r.options
		if err := r.endpoints.checkNotPromoted(ctx, target, o); err != nil {
			return err
		}

		bar := cli.NewProgress(r.e.Stderr, -1)
		defer bar.Done()

		wasCopying := false
		lastError := "" // what stalled replication; "" while it is running
		o.OnProgress = func(s mirror.Status) {
			r.status.Store(&s)
			r.started = true

			// Print only the transitions between stalled and running.
			stalled := s.Trouble != nil
			wasStalled := lastError != ""
			message := fmt.Sprint(s.Trouble)
			if stalled != wasStalled {
				lastError = message
				if !stalled {
					lastError = ""
					message = "it continues"
				}
				fmt.Fprintf(r.e.Stderr, "%s %s\n",
					time.Now().Format(time.DateTime), cli.ForTerminal(r.e.Stderr, message))
			}

			if s.Copying {
				bar.Show(s.Bytes, s.Expected)
			} else if wasCopying {
				bar.Done()
			}
			wasCopying = s.Copying
		}

		err := mirror.Run(ctx, source, target, o)
		r.wasCopy = r.wasCopy || err == nil
		return err
	})
}

// lookAtTarget finds out whether the target is a copy, before the command waits for the source. The
// operator may promote the copy during that wait, see dropExpiredConsent.
func (r *mirrorCommand) lookAtTarget(ctx context.Context) error {
	if r.options.OnDifference == mirror.Stop || r.wasCopy {
		return nil
	}

	begun := time.Now()
	err := r.endpoints.withTarget(ctx, false /* create */, func(target mirror.Target) error {
		return r.dropExpiredConsent(ctx, target)
	})
	if r.firstStatuses == nil && r.unreachableSince.IsZero() {
		r.unreachableSince = begun
	}

	if r.endpoints.dir != "" {
		return nil // the directory may not exist yet, and the run reports any other error
	}
	return err
}

// dropExpiredConsent cancels --merge or --replace for all further runs, if a copy of any of the
// target's keys was promoted after the command began. Those flags would overwrite the writes made
// since.
func (r *mirrorCommand) dropExpiredConsent(ctx context.Context, target mirror.Target) error {
	if r.options.OnDifference == mirror.Stop {
		return nil
	}

	all, err := r.endpoints.statuses(ctx, target)
	if err != nil {
		return err
	}
	all = slices.DeleteFunc(all, func(s mirror.Status) bool {
		return !bytes.HasPrefix(s.Into, r.options.Into) && !bytes.HasPrefix(r.options.Into, s.Into)
	})
	if r.firstStatuses == nil {
		r.firstStatuses = &all
	}

	isCopy := slices.ContainsFunc(all, func(s mirror.Status) bool {
		hasRun := s.Source != "" // a stored mirror has a status before its first run
		return hasRun && !s.Promoted
	})
	// In a goleveldb, a promotion shows only in that the copy is gone.
	if r.wasCopy && !isCopy || slices.ContainsFunc(all, r.isNewPromotion) {
		r.options.OnDifference = mirror.Stop
	}
	r.wasCopy = isCopy
	return nil
}

// isNewPromotion reports whether a copy was promoted, or promoted again, after the command began.
func (r *mirrorCommand) isNewPromotion(s mirror.Status) bool {
	// PromotedAt is from another machine's clock, so it decides only if the command has no status from
	// its start. Otherwise a skew could cancel the --replace that follows a promotion at once.
	if !r.unreachableSince.IsZero() && s.PromotedAt.After(r.unreachableSince) {
		return true
	}

	return s.Promoted && !slices.ContainsFunc(*r.firstStatuses, func(old mirror.Status) bool {
		return old.Promoted && bytes.Equal(old.Into, s.Into) && old.PromotedAt.Equal(s.PromotedAt)
	})
}
