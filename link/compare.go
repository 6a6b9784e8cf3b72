package link

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/errs"
)

// compareAll merges all keys (anti-entropy) for clusters without a usable cursor. It takes the new
// cursors first, to miss no deletion, and stores them last, so an interrupted comparison restarts.
// It opens their feeds at once, because it may outlast the history after the new cursors.
func (l *link) compareAll(ctx context.Context, withoutCursor ...*linkedCluster) (err error) {
	starts := make([]skiff.Commit, len(withoutCursor))
	for i, cluster := range withoutCursor {
		if starts[i], err = cluster.currentPosition(ctx, l.options.Prefix); err != nil {
			return err
		}
		l.addToLookahead(cluster, starts[i]) // the lookahead skips the gap

		cluster.comparing.Store(true)
		defer cluster.comparing.Store(false)
		l.openFeed(ctx, cluster, starts[i].Cursor)
	}

	if err := l.compareKeys(ctx); err != nil {
		return err
	}

	for i, cluster := range withoutCursor {
		const goalVersion = 0 // each position has reached this goal, so advance stores the cursor at once
		if err := l.advance(ctx, cluster, positionOf(starts[i]), true /* changed */, goalVersion); err != nil {
			return err
		}
	}
	return nil
}

// currentPosition returns a progress notification for the cluster's latest version.
func (c *linkedCluster) currentPosition(ctx context.Context, prefix []byte) (skiff.Commit, error) {
	start := time.Now()
	for commit, err := range c.db.Watch(ctx, util.BytesPrefix(prefix), skiff.ProgressEvery(0)) {
		commit.Time = start // a notification has no time; it covers all writes before start
		if err != nil || commit.Cursor != "" {
			return commit, err
		}
	}
	return skiff.Commit{}, errs.ContextCause(ctx)
}

// compareKeys merges each key that either cluster has. It works range by range, so that mergedKeys
// stays small. In each range it merges the remote cluster's keys, and then the local keys that were
// not among them.
//
// mergedKeys decides which local keys to skip. Asking the remote cluster would be wrong: a key that
// was written there after the first pass has not been merged.
func (l *link) compareKeys(ctx context.Context) error {
	remaining := *util.BytesPrefix(l.options.Prefix)
	for {
		mergedKeys := map[keyOrGroup]bool{}
		limit, err := l.compareRemote(ctx, remaining, mergedKeys)
		if err == nil {
			err = l.compareLocal(ctx, util.Range{Start: remaining.Start, Limit: limit}, mergedKeys)
		}
		if err != nil || bytes.Equal(limit, remaining.Limit) {
			return err
		}
		remaining.Start = limit
	}
}

const (
	partsPerRange   = 16       // parts of a snapshot (see [skiff.Commit]) whose keys stay in memory
	maxRangeEndSize = 64 << 10 // bytes of the end key: a watch's range cannot take the longest keys
)

// compareRemote merges the remote cluster's keys in a range, and adds them to mergedKeys. It stops
// after partsPerRange parts, and returns the limit up to which it got.
func (l *link) compareRemote(
	ctx context.Context, keys util.Range, mergedKeys map[keyOrGroup]bool,
) (limit []byte, err error) {
	parts := 0
	for part, err := range l.remote.db.Watch(ctx, &keys, skiff.WithState()) {
		if err != nil || !part.Copy { // the initial snapshot is complete
			return keys.Limit, err
		}

		changes := l.unmergedChanges(part, mergedKeys)
		if err := l.mergeBatch(ctx, &l.remote, changes); err != nil {
			return nil, err
		}
		for key := range changes {
			mergedKeys[key] = true
		}

		parts++
		if parts >= partsPerRange && hasChanges(part) {
			limit = slices.Concat(part.Changes[len(part.Changes)-1].Key, []byte{0}) // just after the last key
			limit = limit[:min(len(limit), maxRangeEndSize)]
			if bytes.Compare(limit, keys.Start) > 0 { // a truncated limit may make no progress
				return limit, nil
			}
		}
	}
	return nil, errs.ContextCause(ctx)
}

// compareLocal merges all of the local cluster's keys in a range, except mergedKeys.
func (l *link) compareLocal(ctx context.Context, keys util.Range, mergedKeys map[keyOrGroup]bool) error {
	for part, err := range l.local.db.Watch(ctx, &keys, skiff.WithState()) {
		if err != nil || !part.Copy { // the initial snapshot is complete
			return err
		}
		if err := l.mergeBatch(ctx, &l.local, l.unmergedChanges(part, mergedKeys)); err != nil {
			return err
		}
	}
	return errs.ContextCause(ctx)
}

// unmergedChanges returns the keys in a part of a snapshot, except mergedKeys.
func (l *link) unmergedChanges(part skiff.Commit, mergedKeys map[keyOrGroup]bool) map[keyOrGroup]*keyChange {
	changes := l.latestChanges([]skiff.Commit{part}, true /* lowPriority */)
	maps.DeleteFunc(changes, func(key keyOrGroup, _ *keyChange) bool { return mergedKeys[key] })
	return changes
}
