package data

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/lock"
)

// onceRecord stores the last success for "skiff lock --once". It is a key with the lock's name in a
// separate key space (see [skiff.DB.Extension]). Its value is the time at which a command last
// exited with code 0. All times come from the cluster's clock, because the machines' clocks may
// differ.
type onceRecord struct {
	db     *skiff.DB
	name   string    // name of the lock
	queued time.Time // when this process started waiting for the lock (monotonic clock)
}

// newOnceRecord returns the record of the named lock. Call it before waiting for the lock, since it
// notes when the wait began.
func newOnceRecord(db *skiff.DB, name string) onceRecord {
	return onceRecord{db.Extension(keyspace.OnceExtension), name, time.Now()}
}

// lastSuccess returns the time and version of the last success, or zero values if no command has
// succeeded.
func (r onceRecord) lastSuccess(ctx context.Context) (ended time.Time, version uint64, err error) {
	value, version, err := r.db.GetVersioned(ctx, []byte(r.name))
	if errors.Is(err, leveldb.ErrNotFound) {
		return time.Time{}, 0, nil
	}
	if err != nil {
		return time.Time{}, 0, err
	}
	ended, err = time.Parse(time.RFC3339Nano, string(value))
	return ended, version, err
}

// clusterTime returns the cluster's current time. The cluster's clock only advances with the log,
// so clusterTime makes an empty write and returns its time. The time of the fencing token would be
// too old: the token dates from when the caller joined the lock's queue.
func (r onceRecord) clusterTime(ctx context.Context) (time.Time, error) {
	version, err := r.db.WriteIf(ctx, nil)
	if errors.Is(err, skiff.ErrUnknownOutcome) {
		//nolint:errorlint // the write is not the user's, so there is no outcome to resolve
		err = fmt.Errorf("%w: the command is not run, since the cluster's time is unknown: %v", skiff.ErrNoLeader, err)
	}
	if err != nil {
		return time.Time{}, err
	}
	return r.db.TimeOf(ctx, version)
}

// recordSuccess records ended as the time of the last success, if the conditions hold.
func (r onceRecord) recordSuccess(ctx context.Context, ended time.Time, conditions ...skiff.Condition) error {
	var b leveldb.Batch
	b.Put([]byte(r.name), []byte(ended.UTC().Format(time.RFC3339Nano)))
	_, err := r.db.WriteIf(ctx, &b, conditions...)
	return err
}

// checkSpace returns an error if the disks are too full to store the record. Without the record,
// the command would run on every machine. The probe write changes nothing, since its conditions
// contradict each other. All other errors are ignored.
func (r onceRecord) checkSpace(ctx context.Context, now time.Time) error {
	err := r.recordSuccess(ctx, now, skiff.IfAbsent([]byte(r.name)), skiff.IfPresent([]byte(r.name)))
	if errors.Is(err, skiff.ErrNoSpace) {
		return fmt.Errorf("the command is not run, since its success could not be recorded: %w", err)
	}
	return nil
}

// runOnce calls runCommand and records its success. It skips the call if a command under this lock
// has succeeded within window (--once), or while this process was waiting for the lock. The timeout
// limits the requests to the cluster.
func (r onceRecord) runOnce(
	ctx context.Context, e *cli.Env, held *lock.Lock, window, timeout time.Duration, runCommand func() error,
) error {
	requestCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	now, err := r.clusterTime(requestCtx)
	if err != nil {
		return err
	}
	last, version, err := r.lastSuccess(requestCtx)
	if err != nil {
		return err
	}

	// The fencing token is the version at which this process joined the lock's queue. A record with
	// a higher version was thus written during the wait, whatever the clocks say. If the process
	// lost its queue entry and rejoined, its token is newer, so the record's age is also compared
	// with the waiting time. A time far in the future does not count as recent.
	ago := now.Sub(last)
	succeededDuringWait := version > held.Token()
	succeededRecently := ago > -window && ago < max(window, time.Since(r.queued))
	if succeededDuringWait || succeededRecently {
		fmt.Fprintf(e.Stderr, "skiff: the command is not run: a command under the lock %q succeeded %v ago\n",
			r.name, max(ago, 0).Round(time.Second))
		return nil
	}

	began := time.Now()
	if err := r.checkSpace(requestCtx, now); err != nil {
		return err
	}
	if err := runCommand(); err != nil {
		return err
	}

	recordCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer cancel()
	// Record the end in cluster time, and only if this process still holds the lock.
	if err := r.recordSuccess(recordCtx, now.Add(time.Since(began)), held.Condition()); err != nil {
		return fmt.Errorf("the command has succeeded, but another machine may run it again, since that is not recorded: %w",
			err)
	}
	return nil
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
