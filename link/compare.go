package link

import (
	"bytes"
	"context"
	"maps"
	"slices"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/errs"
)

// compareAll compares all keys of both clusters, since the link has no history of some of them. These are followed from a
// cursor that is taken before, so that no deletion falls between, and stored after, so that an interrupted comparison
// begins again.
func (l *link) compareAll(ctx context.Context, unknown ...*side) error {
	begun := make([]skiff.Commit, len(unknown))
	for i, s := range unknown {
		var err error
		if begun[i], err = s.currentPosition(ctx, l.options.Prefix); err != nil {
			return err
		}
	}
	if err := l.compareKeys(ctx); err != nil {
		return err
	}
	for i, s := range unknown {
		if err := l.advance(ctx, s, begun[i], true, true); err != nil {
			return err
		}
	}
	return nil
}

// present returns a progress mark of the cluster.
func (s *side) currentPosition(ctx context.Context, prefix []byte) (skiff.Commit, error) {
	for commit, err := range s.db.Watch(ctx, util.BytesPrefix(prefix), skiff.ProgressEvery(0)) {
		if err != nil || commit.Cursor != "" {
			return commit, err
		}
	}
	return skiff.Commit{}, errs.Ended(ctx)
}

// compareKeys reconciles each unit that either cluster has, one range at a time: first those of b,
// then the remaining ones of a. A unit of a is skipped only if it was reconciled as one of b. That b
// has it by now is not enough, because b may have written it since.
//
// It does not compare hashes of ranges, as mirrors do. Two clusters with equal values can still have to learn who has written them,
// or a later change would pass for a conflict, or for one that is not the latest. Their records say so, but have versions of their
// own cluster, which make the hashes differ.
func (l *link) compareKeys(ctx context.Context) error {
	rest := *util.BytesPrefix(l.options.Prefix)
	for {
		done := map[unit]bool{}
		limit, err := l.compareFirstOfB(ctx, rest, done)
		if err == nil {
			err = l.compareRemainingOfA(ctx, util.Range{Start: rest.Start, Limit: limit}, done)
		}
		if err != nil || bytes.Equal(limit, rest.Limit) {
			return err
		}
		rest.Start = limit
	}
}

// Bounds for one range of a comparison.
const (
	partsPerRange = 16       // parts of a copy (see [skiff.Commit]), whose units are held in memory
	maxLimit      = 64 << 10 // bytes of its limit: a key can be longer than a watch allows for its range
)

// compareFirstOfB reconciles the units of b from the start of a range up to the limit that it returns, and adds them to done.
func (l *link) compareFirstOfB(ctx context.Context, keys util.Range, done map[unit]bool) (limit []byte, err error) {
	parts := 0
	for part, err := range l.b.db.Watch(ctx, &keys, skiff.WithState()) {
		if err != nil || !part.Copy {
			return keys.Limit, err
		}
		changes := l.changesOf([]skiff.Commit{part})
		if err := l.reconcileAll(ctx, &l.b, changes); err != nil {
			return nil, err
		}
		for u := range changes {
			done[u] = true
		}
		if parts++; parts >= partsPerRange && hasChanges(part) {
			limit = slices.Concat(part.Changes[len(part.Changes)-1].Key, []byte{0})
			if limit = limit[:min(len(limit), maxLimit)]; bytes.Compare(limit, keys.Start) > 0 {
				return limit, nil
			}
		}
	}
	return nil, errs.Ended(ctx)
}

// compareRemainingOfA reconciles the units of a in a range, except those that are done.
func (l *link) compareRemainingOfA(ctx context.Context, keys util.Range, done map[unit]bool) error {
	for part, err := range l.a.db.Watch(ctx, &keys, skiff.WithState()) {
		if err != nil || !part.Copy {
			return err
		}
		changes := l.changesOf([]skiff.Commit{part})
		maps.DeleteFunc(changes, func(u unit, _ *change) bool { return done[u] })
		if err := l.reconcileAll(ctx, &l.a, changes); err != nil {
			return err
		}
	}
	return errs.Ended(ctx)
}
