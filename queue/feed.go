package queue

import (
	"context"

	"golang.org/x/sync/semaphore"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/client"
)

// The bounds of a feed. It must hold the commits that arrive during one write of a distant worker.
const (
	maxFeedUpdates = 1024
	maxFeedBytes   = 16 << 20
)

// feed passes the commits of a watch to the dispatcher.
type feed struct {
	updates chan update
	room    *semaphore.Weighted // in bytes
}

// update is a commit of the watch.
type update struct {
	changes []skiff.Change
	isFirst bool  // a watch has started, so earlier changes may be missing
	size    int64 // taken from feed.room
}

func newFeed() *feed {
	return &feed{updates: make(chan update, maxFeedUpdates), room: semaphore.NewWeighted(maxFeedBytes)}
}

// send waits until the feed has room for u, or ctx is done.
func (f *feed) send(ctx context.Context, u update) {
	for _, c := range u.changes {
		u.size = min(u.size+int64(len(c.Key)+len(c.Value)), maxFeedBytes)
	}
	if f.room.Acquire(ctx, u.size) != nil {
		return
	}

	select {
	case f.updates <- u:
	case <-ctx.Done():
	}
}

// received frees the room of an update, and returns it.
func (f *feed) received(u update) update {
	f.room.Release(u.size)
	return u
}

// watch sends all changes that a view needs, until ctx is done. A watch that fails is replaced, so
// the running jobs keep their claims.
func (s *session) watch(ctx context.Context, changes *feed) {
	ranges := []skiff.WatchOption{
		skiff.AndRange(s.keys.jobs(ready)),
		skiff.AndRange(s.keys.jobs(scheduled)),
		skiff.AndRange(s.keys.jobs(running)),
		skiff.AndRange(prefixRange(s.keys.workers(s.own.cluster))),
	}

	ctx = client.RetryRefusals(ctx) // the credentials can be renewed
	for ctx.Err() == nil {
		isFirst := true
		for commit, err := range s.db.Watch(ctx, rangeOf(s.own.key), ranges...) {
			switch {
			case s.isFatal(err):
				s.abort(err)
			case err != nil:
				s.pause(ctx, err)
			case isFirst || len(commit.Changes) > 0:
				changes.send(ctx, update{changes: commit.Changes, isFirst: isFirst})
			}
			isFirst = false
		}
	}
}
