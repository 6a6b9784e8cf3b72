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

// compareAll merges all keys (anti-entropy) for sides without a usable cursor. It takes their new
// cursors first, to miss no deletion, and stores them last, so an interrupted comparison restarts.
func (l *link) compareAll(ctx context.Context, withoutCursor ...*side) (err error) {
	starts := make([]skiff.Commit, len(withoutCursor))
	for i, s := range withoutCursor {
		if starts[i], err = s.currentPosition(ctx, l.options.Prefix); err != nil {
			return err
		}
		l.addToLookahead(s, starts[i]) // the lookahead skips the gap
	}
	if err := l.compareKeys(ctx); err != nil {
		return err
	}
	for i, s := range withoutCursor {
		if err := l.advance(ctx, s, positionOf(starts[i]), true, 0); err != nil { // goal 0: store it now
			return err
		}
	}
	return nil
}

// currentPosition returns a progress notification for the cluster's latest version.
func (s *side) currentPosition(ctx context.Context, prefix []byte) (skiff.Commit, error) {
	start := time.Now()
	for commit, err := range s.db.Watch(ctx, util.BytesPrefix(prefix), skiff.ProgressEvery(0)) {
		commit.Time = start
		if err != nil || commit.Cursor != "" {
			return commit, err
		}
	}
	return skiff.Commit{}, errs.ContextCause(ctx)
}

// compareKeys merges each unit that either cluster has, range by range: first those of b, then the
// rest of a. That b has a unit by now is no reason to skip it, since b may have just written it.
// Range hashes would not help: clusters with equal values must still merge their version vectors,
// and records contain local versions, so their hashes always differ.
func (l *link) compareKeys(ctx context.Context) error {
	rest := *util.BytesPrefix(l.options.Prefix)
	for {
		done := map[unit]bool{}
		limit, err := l.compareRange(ctx, &l.b, rest, done)
		if err == nil {
			_, err = l.compareRange(ctx, &l.a, util.Range{Start: rest.Start, Limit: limit}, done)
		}
		if err != nil || bytes.Equal(limit, rest.Limit) {
			return err
		}
		rest.Start = limit
	}
}

const (
	partsPerRange   = 16       // parts of a snapshot (see [skiff.Commit]) whose units stay in memory
	maxRangeEndSize = 64 << 10 // bytes of the end key: a watch's range cannot take the longest keys
)

// compareRange merges the units of s in a range, except those in done. For cluster b, it adds them
// to done, and stops after partsPerRange parts. It returns the end of the range that it covered.
func (l *link) compareRange(ctx context.Context, s *side, keys util.Range, done map[unit]bool) (limit []byte, err error) {
	parts := 0
	for part, err := range s.db.Watch(ctx, &keys, skiff.WithState()) {
		if err != nil || !part.Copy {
			return keys.Limit, err
		}
		changes := l.latestChanges([]skiff.Commit{part}, true /* lowPriority */)
		maps.DeleteFunc(changes, func(u unit, _ *change) bool { return done[u] })
		if err := l.mergeBatch(ctx, s, changes); err != nil {
			return nil, err
		}
		if s == &l.a {
			continue
		}
		for u := range changes {
			done[u] = true
		}
		parts++
		if parts >= partsPerRange && hasChanges(part) {
			limit = slices.Concat(part.Changes[len(part.Changes)-1].Key, []byte{0})
			limit = limit[:min(len(limit), maxRangeEndSize)]
			if bytes.Compare(limit, keys.Start) > 0 {
				return limit, nil
			}
		}
	}
	return nil, errs.ContextCause(ctx)
}
