package link

import (
	"context"
	"slices"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/freshness"
	"github.com/skiffdb/skiff/internal/base/backlog"
	"github.com/skiffdb/skiff/internal/base/errs"
)

// feed is a watch that queues a cluster's commits in the background, until the link merges them.
// While the queue is full, the watch waits, and can fall behind the cluster's history.
type feed struct {
	queue  *backlog.Queue[skiff.Commit]
	cancel context.CancelFunc
	done   chan struct{}
	err    error // why the watch has stopped; valid once done is closed
}

const maxQueued = 16 << 20 // bytes of changes in a feed's queue

func commitSize(c skiff.Commit) (size int) {
	for _, ch := range c.Changes {
		size += len(ch.Key) + len(ch.Value) + 16 // overhead per change
	}
	return size
}

// openFeed replaces source's feed by one that starts after a cursor.
func (l *link) openFeed(ctx context.Context, source *linkedCluster, after skiff.Cursor) {
	source.closeFeed()

	ctx, cancel := context.WithCancel(ctx)
	f := &feed{queue: backlog.New(maxQueued, commitSize), cancel: cancel, done: make(chan struct{})}
	source.feed = f
	go func() {
		defer close(f.done)
		f.err = l.queueFeed(ctx, source, f.queue, after)
	}()
}

// closeFeed stops the cluster's feed, if it has one, and waits for its goroutine.
func (c *linkedCluster) closeFeed() {
	if c.feed != nil {
		c.feed.cancel()
		<-c.feed.done
	}
}

// wait returns why the watch has stopped, or why ctx is done.
func (f *feed) wait(ctx context.Context) error {
	select {
	case <-f.done:
		return f.err
	case <-ctx.Done():
		return errs.ContextCause(ctx)
	}
}

func (l *link) queueFeed(
	ctx context.Context, source *linkedCluster, queue *backlog.Queue[skiff.Commit], after skiff.Cursor,
) error {
	interval := freshness.Interval
	if l.frequentProgress {
		interval = time.Second / 10
	}

	commits := source.db.Watch(ctx, util.BytesPrefix(l.options.Prefix),
		skiff.After(after), skiff.ProgressEvery(interval))
	for commit, err := range freshness.DateNotifications(commits) {
		if err != nil {
			return err
		}
		if !hasChanges(commit) && commit.Time.IsZero() { // it is stale, or only repeats the cursor
			continue
		}

		if source.comparing.Load() { // the comparison's copies would fill the queue and the lookahead
			commit.Changes = l.withoutOwnWrites(source, commit.Changes)
		}
		l.addToLookahead(source, commit)
		if err := queue.Put(ctx, commit); err != nil {
			return err
		}
	}
	return errs.ContextCause(ctx)
}

// withoutOwnWrites returns the changes of a cluster that are not the link's copies of its peer's keys.
func (l *link) withoutOwnWrites(cluster *linkedCluster, changes []skiff.Change) []skiff.Change {
	others := slices.DeleteFunc(changes, func(ch skiff.Change) bool {
		return cluster.isOwnWrite(l.keyOrGroupOf(ch.Key), &keyChange{version: ch.Version})
	})
	return slices.Clone(others) // the queue does not count spare capacity
}
