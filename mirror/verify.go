package mirror

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/reopen"
)

// Report is the result of [Verify].
type Report struct {
	Version  uint64 // the source version that was compared
	Keys     int64  // number of keys in the target's range
	Wrong    int64  // keys that are missing in the target, or whose value or expiry differs
	Extra    int64  // target keys that the source does not have, such as foreign writes
	Changing int64  // keys that were skipped because the mirror has not yet copied their latest change
	Examples [][]byte
}

// Verify compares a copy with a snapshot of its source. It uses only Into, MapKey and MapValue of
// o. It writes nothing, and can run while the mirror does. It returns [ErrRestored] if the copy was
// not made from this source.
func Verify(ctx context.Context, source *skiff.DB, target Target, o Options) (*Report, error) {
	r, err := reopen.Value(func() (*Report, error) { return verify(ctx, source, target, o) })
	return r, wrap("verify", err)
}

// verify takes the target's snapshot first, so the source's snapshot is at least as new. Keys that
// changed in the source between the two may differ, and are not reported as wrong.
func verify(ctx context.Context, source *skiff.DB, target Target, o Options) (*Report, error) {
	targetSnapshot, err := target.view(ctx)
	if err != nil {
		return nil, err
	}
	defer targetSnapshot.Release()

	r, err := targetSnapshot.record(o.Into) // the mirror's configuration and position
	if err == nil && r.Copying {
		err = ErrIncomplete
	}
	if err != nil {
		return nil, err
	}
	o.Prefix, o.Exclude = r.Prefix, r.Exclude
	mapping, err := newKeyMapping(o)
	if err != nil {
		return nil, err
	}

	source = source.WithConsistency(skiff.LinearizableReads)
	s, err := source.WithContext(ctx).GetSnapshot()
	if err != nil {
		return nil, err
	}
	defer s.Release()
	cursor, err := s.Cursor(ctx)
	if err != nil {
		return nil, err
	}

	report := &Report{}
	if _, report.Version, err = splitCursor(cursor); err != nil {
		return nil, err
	}
	changing, err := changedSince(ctx, source, &mapping, r.Cursor, report.Version)
	switch {
	case errors.Is(err, skiff.ErrCursor):
		// omit err, which would blame the caller
		return nil, fmt.Errorf("%w: the copy is of %s, and the source is at %s", ErrRestored, r.Cursor, cursor)
	case errors.Is(err, skiff.ErrCompacted):
		return nil, fmt.Errorf("the copy is older than the source's history; run the mirror, and verify again: %w", err)
	case err != nil:
		return nil, err
	}
	report.Changing = int64(len(changing))

	c := comparison{mapping: &mapping, source: snapshot{s}, target: targetSnapshot, expiries: r.Expiries.rule()}
	err = c.eachDifference(ctx, func(op operation) error {
		switch {
		case changing[string(op.key)]:
			return nil
		case op.deletes:
			report.Extra++
		default:
			report.Wrong++
		}
		if len(report.Examples) < maxExamples {
			report.Examples = append(report.Examples, op.key)
		}
		return nil
	})

	report.Keys = c.targetKeys
	return report, err
}

// changedSince returns the target keys for all source changes after a cursor, up to and including a
// version.
func changedSince(
	ctx context.Context, source *skiff.DB, mapping *keyMapping, after skiff.Cursor, upTo uint64,
) (map[string]bool, error) {
	changed := map[string]bool{}
	options := []skiff.WatchOption{skiff.After(after), skiff.ProgressEvery(100 * time.Millisecond)}
	for commit, err := range source.Watch(ctx, mapping.sourceRange(), options...) {
		if err != nil {
			return nil, err
		}
		if commit.Version > upTo {
			break
		}

		for _, ch := range commit.Changes {
			if key := mapping.targetKey(ch.Key); key != nil {
				changed[string(key)] = true
			}
		}
		if commit.Version == upTo {
			break
		}
	}
	return changed, nil
}
