package database

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/kv/feed"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/node/replica"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// Watch streams the changes to a set of key ranges. Between changes it returns progress
// notifications, which are commits without changes. Only Close may be called concurrently with
// other methods.
type Watch interface {
	// Begin starts the watch after the given position, or at the latest version if atLatest is
	// true. It returns the starting position.
	Begin(ctx context.Context, after feed.Position, atLatest bool) (feed.Position, error)

	// Next blocks until the next commit with changes, or until a progress notification is due.
	// stale is true for a notification if the node cannot confirm that the watch has seen all
	// changes.
	Next(ctx context.Context) (c feed.Commit, stale bool, err error)
	// Gather returns first, which Next has just returned, and the commits that are immediately
	// available after it, up to a size limit. If first is a progress notification, Gather returns
	// only first. Afterwards the watch buffers no changes until the next call of Next.
	Gather(ctx context.Context, first feed.Commit) ([]feed.Commit, error)
	// Rewind makes the watch resume after the given index, as if it had returned no later commit.
	Rewind(after uint64) error
	Close()
}

// watch implements Watch.
//
// When a progress notification is due, Next waits for a read index, and sets notifyIndex to the
// applied index, say 100. It then returns the remaining changes up to 100, followed by the
// notification. If the change feed instead yields a commit at 105, Next returns a notification for
// 104, and keeps the commit in deferred for the following call.
type watch struct {
	*Handle
	ranges            []util.Range
	requestedInterval time.Duration // requested interval between progress notifications
	wantsPrevious     bool          // the caller wants previous values
	changes           *feed.Watcher // nil before Begin

	lastNotified time.Duration // time of the last notification, since Database.created
	notifyIndex  uint64        // if not 0, notify once all changes up to this index are returned
	deferred     *feed.Commit  // commit to return after the notification
}

// Watch returns a new watch. The caller must call Begin first, and Close at the end.
func (h *Handle) Watch(r protocol.WatchRequest) Watch {
	return &watch{
		Handle:            h,
		ranges:            r.Ranges,
		requestedInterval: r.Progress,
		wantsPrevious:     r.Previous,
	}
}

// checkPrevious returns an error if the caller wants previous values, but the cluster does not keep
// them for the watched ranges, or c was written without them.
func (w *watch) checkPrevious(c feed.Commit) error {
	if !w.wantsPrevious {
		return nil
	}
	for _, r := range w.ranges {
		if prefix := feed.CommonPrefix(r); !w.State.KeepsPrevious(prefix) {
			return errs.WithCause(errs.ErrRejected,
				fmt.Errorf("no previous values are kept for %s; see Cluster.KeepPrevious", keyspace.Describe(prefix)))
		}
	}
	if len(c.Changes) > 0 && !c.Previous {
		return &feed.CompactedError{Wanted: c.Index, Oldest: w.State.PreviousSince() + 1}
	}
	return nil
}

// mayRead returns an error unless the caller may read all watched ranges. The current permissions
// apply, even to old changes.
func (w *watch) mayRead(ctx context.Context) error {
	for _, r := range w.ranges {
		if err := w.May(ctx, access.Reading(r)); err != nil {
			return err
		}
	}
	return nil
}

// Begin starts the watch after a position, which is a log index with an optional hash of the
// history up to it. With atLatest, it starts at the latest version instead. It returns the starting
// position.
func (w *watch) Begin(ctx context.Context, after feed.Position, atLatest bool) (feed.Position, error) {
	if atLatest || after.Index > w.State.Applied() {
		if err := w.Await(ctx, protocol.LinearizableReads); err != nil {
			return after, err
		}
	}

	if err := w.mayRead(ctx); err != nil {
		return after, err
	}
	// With an empty commit, this checks only that the wanted previous values are being kept.
	if err := w.checkPrevious(feed.Commit{}); err != nil {
		return after, err
	}

	if atLatest {
		after = feed.Position{Index: w.State.Applied()}
	}
	err := w.checkApplied(after.Index)
	if err != nil {
		return after, err
	}

	if after.Hash == 0 { // there is no hash to verify, so add it to the position
		after, err = history{w.Database}.positionAt(after.Index)
	} else {
		err = history{w.Database}.verify(ctx, after)
	}
	if err != nil {
		return after, err
	}

	w.changes = w.Feed.Watch(w.ranges, after.Index)
	w.noteNotified()
	return after, nil
}

// checkApplied returns feed.ErrUnknownVersion if this node has not applied index.
func (w *watch) checkApplied(index uint64) error {
	if applied := w.State.Applied(); index > applied {
		return fmt.Errorf("%w: version %d is after the latest one, %d", feed.ErrUnknownVersion, index, applied)
	}
	return nil
}

// Next returns the next commit with changes, or a progress notification. stale marks a notification
// for which the node could not confirm that it is up to date. Once a notification is due by the
// clock, it is scheduled for the log index w.notifyIndex. It is returned after all changes up to
// that index; see the example at [watch].
func (w *watch) Next(ctx context.Context) (c feed.Commit, stale bool, err error) {
	if w.deferred != nil {
		c = *w.deferred
		w.deferred = nil
		return c, false, nil
	}

	for {
		timeout := w.untilNotification()
		if w.notifyIndex == 0 && timeout <= 0 { // a notification is due
			switch err := w.scheduleNotification(ctx); {
			case protocol.HasStopped(err): // a client fails over, without a stale notification
				return feed.Commit{}, false, err
			case err != nil: // the leader has not confirmed a read index
				return w.staleNotification(ctx)
			}
		}

		if w.notifyIndex > 0 { // a notification is scheduled, so do not wait for new changes
			timeout = 0
		}

		c, err = w.nextChange(ctx, timeout)
		switch {
		case errors.Is(err, errs.ErrUnreachable) && w.contextError(ctx) == nil: // only other members have the next change
			return w.staleNotification(ctx)
		case err != nil:
			return c, false, cmp.Or(w.contextError(ctx), err)
		case w.notifyIndex > 0 && c.Index > w.notifyIndex && len(c.Changes) > 0:
			// The commit follows the scheduled notification, so defer it to the next call. Notify
			// for the index before the commit, because [watch.Gather] may already have returned
			// commits beyond notifyIndex.
			later := c // copy c, which is overwritten with the notification
			w.deferred = &later
			c, err = w.notification(c.Index-1, w.mayDeliver(ctx, c))
			return c, false, err
		case w.notifyIndex > 0 && len(c.Changes) == 0: // all changes up to notifyIndex were returned
			c, err = w.notification(c.Index, w.mayRead(ctx))
			return c, false, err
		case len(c.Changes) > 0:
			return c, false, w.mayDeliver(ctx, c)
		}
	}
}

// mayDeliver returns an error if the caller has lost the permission to read the watched ranges, or
// wants previous values that are not available for c.
func (w *watch) mayDeliver(ctx context.Context, c feed.Commit) error {
	return cmp.Or(w.mayRead(ctx), w.checkPrevious(c))
}

// staleNotification returns the results of Next if the node cannot confirm that the watch has seen
// all changes: a progress notification for the log index that the watch has reached, marked as
// stale.
func (w *watch) staleNotification(ctx context.Context) (c feed.Commit, stale bool, err error) {
	c, err = w.notification(w.changes.Position(), w.contextError(ctx))
	return c, true, err
}

// DefaultProgress is the default interval between progress notifications.
const DefaultProgress = 10 * time.Second

// These constants throttle progress notifications, so that tens of thousands of idle watches do not
// slow down writes. They apply to watches with an interval of at least DefaultProgress.
//
//   - A node stretches the interval so that it sends about notificationsPerSecond in total.
//   - It does not stretch the interval beyond longestInterval, because proxies close streams that
//     are idle for a minute.
//   - Notifications are aligned to multiples of notificationAlignment, so that they share a read
//     index request.
const (
	notificationsPerSecond = 500
	longestInterval        = 30 * time.Second
	notificationAlignment  = 100 * time.Millisecond
)

// untilNotification returns the time until the next progress notification is due.
func (w *watch) untilNotification() time.Duration {
	now := time.Since(w.created)
	dueAt := w.lastNotified + w.interval()
	if w.requestedInterval < DefaultProgress { // short intervals are not aligned
		return dueAt - now
	}
	// Round up, so that the notifications of many watches share one read index request.
	return (dueAt + notificationAlignment).Truncate(notificationAlignment) - now
}

// interval returns the time between progress notifications. It is longer than the caller requested
// if the node has many watches.
func (w *watch) interval() time.Duration {
	if w.requestedInterval < DefaultProgress {
		return w.requestedInterval
	}
	throttled := time.Duration(w.Feed.Watchers()) * time.Second / notificationsPerSecond
	return max(w.requestedInterval, min(throttled, longestInterval))
}

// noteNotified records that Next or Begin is returning a progress notification.
func (w *watch) noteNotified() { w.lastNotified = time.Since(w.created) }

// scheduleNotification waits for a read index, and sets notifyIndex. A watch that has returned all
// changes up to notifyIndex has seen every write that was acknowledged before the call.
func (w *watch) scheduleNotification(ctx context.Context) error {
	ctx, cancel := sched.WithTimeout(ctx, max(w.requestedInterval, w.config.RPCTimeout))
	defer cancel()
	// The time that the request has waited for changes must not shorten its wait for a leader.
	if err := w.Await(replica.ResetClientWait(ctx), protocol.LinearizableReads); err != nil {
		return err
	}
	w.notifyIndex = w.State.Applied()
	return nil
}

// notification returns a progress notification for index, and restarts the interval. It passes err
// through. It also fails if it cannot read the position's hash, as on a stopping node, because the
// client would otherwise replace its cursor with a cursor that has no hash.
func (w *watch) notification(index uint64, err error) (feed.Commit, error) {
	w.notifyIndex = 0
	w.noteNotified()
	position, hashErr := history{w.Database}.positionAt(index)
	return feed.Commit{Index: index, Hash: position.Hash}, cmp.Or(err, hashErr)
}

// contextError returns an error if ctx is done or the node has stopped, and nil otherwise.
func (w *watch) contextError(ctx context.Context) error {
	for _, ctx := range []context.Context{ctx, w.config.Life.Context} {
		if ctx.Err() != nil {
			return errs.ContextError(ctx)
		}
	}
	return nil
}

// The backoff between attempts to fetch a change from the other members.
const (
	minFetchPause = 50 * time.Millisecond
	maxFetchPause = time.Second
)

// nextChange waits up to timeout for the next change. If only other members have it, and none can
// send it now, nextChange retries for one progress interval, and then returns ErrUnreachable.
func (w *watch) nextChange(ctx context.Context, timeout time.Duration) (feed.Commit, error) {
	c, err := w.changes.Next(ctx, timeout, w.notifyIndex)
	if !errors.Is(err, errs.ErrUnreachable) {
		return c, err
	}

	deadline := time.Now().Add(w.requestedInterval)
	for pause := minFetchPause; errors.Is(err, errs.ErrUnreachable); pause = min(2*pause, maxFetchPause) {
		w.sleep(ctx, min(pause, time.Until(deadline)))
		if w.contextError(ctx) != nil || time.Until(deadline) <= 0 {
			break
		}
		c, err = w.changes.Next(ctx, 0 /* timeout */, w.notifyIndex)
	}
	return c, err
}

// sleep waits for d, or until ctx is done or the node stops.
func (w *watch) sleep(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	case <-w.config.Life.Context.Done():
	}
}

// Gather returns c and the commits that are available without waiting, see [Watch].
func (w *watch) Gather(ctx context.Context, c feed.Commit) (commits []feed.Commit, err error) {
	if len(c.Changes) == 0 { // a progress notification
		commits = []feed.Commit{c}
	}

	for size := 0; len(c.Changes) > 0; {
		// Permissions and settings may have changed since the commit was read.
		if err := w.mayDeliver(ctx, c); err != nil {
			if len(commits) == 0 {
				return nil, err
			}
			w.rewind(commits[len(commits)-1].Index) // the next call of Next returns the error
			break
		}

		commits = append(commits, c)
		size += c.Size()
		if size >= protocol.MaxScanBytes {
			break
		}

		const noWait, anyIndex = 0, 0 // return at once, however far the watcher has read the log
		c, err = w.changes.Next(ctx, noWait, anyIndex)
		if errors.Is(err, errs.ErrUnreachable) { // only other members have the next change; Next waits for them
			break
		}
		if err != nil {
			return nil, err
		}
	}

	if w.deferred != nil || w.changes.HasBuffered() { // drop buffered commits; Next reads them again
		w.rewind(commits[len(commits)-1].Index)
	}
	return commits, nil
}

// Rewind makes the watch resume after an applied log index, as if it had returned no later commit.
func (w *watch) Rewind(after uint64) error {
	if err := w.checkApplied(after); err != nil {
		return err
	}
	w.rewind(after)
	return nil
}

// rewind is Rewind without the check. It drops a scheduled progress notification, and the commit
// that was held back for it.
func (w *watch) rewind(after uint64) {
	w.deferred = nil
	w.notifyIndex = 0
	w.changes.Rewind(after)
}

func (w *watch) Close() {
	if w.changes != nil {
		w.changes.Close()
	}
}
