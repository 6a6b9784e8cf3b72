package data

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/addon/once"
	"github.com/skiffdb/skiff/lock"
)

// onceRecord stores the last success for "skiff lock --once": the time at which a command last
// exited with code 0.
type onceRecord struct {
	once.Record
	name   string    // name of the lock
	queued time.Time // when this process started waiting for the lock (monotonic clock)
}

// newOnceRecord returns the record of the named lock. Call it before waiting for the lock, since it
// notes when the wait began.
func newOnceRecord(db *skiff.DB, name string) onceRecord {
	return onceRecord{Record: once.New(db, name), name: name, queued: time.Now()}
}

// runOnce calls runCommand and records its success. It skips the call if a command under this lock
// has succeeded within window (--once), or while this process was waiting for the lock. The timeout
// limits the requests to the cluster.
func (r onceRecord) runOnce(
	ctx context.Context, e *cli.Env, jobLock *lock.Lock, window, timeout time.Duration, runCommand func() error,
) error {
	requestCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	reading, err := r.Read(requestCtx)
	if err != nil {
		return err
	}

	// The fencing token is the version at which this process joined the lock's queue. A record with
	// a higher version was thus written during the wait, whatever the clocks say. If the process
	// lost its queue entry and rejoined, its token is newer, so the record's age is also compared
	// with the waiting time. A time far in the future does not count as recent.
	ago := reading.Now.Sub(reading.Last)
	succeededDuringWait := reading.Version > jobLock.Token()
	succeededRecently := ago > -window && ago < max(window, time.Since(r.queued))
	if succeededDuringWait || succeededRecently {
		fmt.Fprintf(e.Stderr, "skiff: the command is not run: a command under the lock %q succeeded %v ago\n",
			r.name, max(ago, 0).Round(time.Second))
		return nil
	}

	began := time.Now()
	if err := r.CheckSpace(requestCtx, reading.Now); err != nil {
		return err
	}
	if err := runCommand(); err != nil {
		return err
	}
	return r.Save(ctx, reading.Now.Add(time.Since(began)), jobLock.Condition(), timeout)
}

// checkOnce validates --once.
func checkOnce(cmd *cobra.Command, window time.Duration, places int) error {
	switch {
	case !cmd.Flags().Changed("once"):
		return nil
	case window <= 0:
		return cli.Usagef("--once has to be positive")
	case places > 1:
		return cli.Usagef("--once requires --places 1")
	}
	return nil
}
