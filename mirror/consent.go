package mirror

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"github.com/syndtr/goleveldb/leveldb"
)

// Merge and Replace are the operator's consent to overwrite the target. Consent that was given before a
// promotion does not hold after it, because the promoted copy has accepted writes since. The consent
// waits for the source in two places: in a stored mirror, and in a run that is starting.

// cancelStoredConsent resets OnDifference in each stored mirror that writes to keys with the prefix
// into. It must precede the promotion of those keys, see dropExpiredConsent.
func (c cluster) cancelStoredConsent(ctx context.Context, into []byte) error {
	all, err := List(ctx, c.db)
	if err != nil {
		return err
	}

	for _, m := range all {
		if !overlap(m.Into, into) || m.OnDifference == Stop {
			continue
		}
		if err := c.clearFirstRunOptions(ctx, m); err != nil && !errors.Is(err, leveldb.ErrNotFound) {
			return err // ErrNotFound means that the mirror was just removed
		}
	}
	return nil
}

// dropExpiredConsent resets this run's OnDifference if a promotion has followed that choice. It reads
// the records before the stored mirror. If they show a promotion, the stored mirror shows it too.
func (m *replicator) dropExpiredConsent(ctx context.Context) error {
	if m.options.OnDifference == Stop {
		return nil
	}

	records, err := overlappingRecords(ctx, m.target, m.options.Into)
	if err != nil {
		return err
	}
	expired := hasNewPromotion(m.recordsAtStart, records)
	if m.options.storedName != "" && !expired { // its runner notices a change only after a second
		stored, err := m.target.storedMirrors(ctx)
		if err != nil {
			return err
		}
		expired = !slices.ContainsFunc(stored, func(s storedMirror) bool {
			return s.Name == m.options.storedName && s.OnDifference == m.options.OnDifference
		})
	}

	if expired {
		m.options.OnDifference = Stop
	}
	return nil
}

// overlappingRecords returns the records of the mirrors that write to keys with the prefix into.
func overlappingRecords(ctx context.Context, target Target, into []byte) ([]record, error) {
	all, err := target.loadAll(ctx)
	return slices.DeleteFunc(all, func(r record) bool { return !overlap(r.Into, into) }), err
}

// hasNewPromotion reports whether a copy was promoted, or promoted again, between two reads of a
// target's records.
func hasNewPromotion(before, after []record) bool {
	for _, r := range after {
		isUnchanged := slices.ContainsFunc(before, func(old record) bool { return bytes.Equal(old.stored, r.stored) })
		if r.Promoted && !isUnchanged {
			return true
		}
	}

	// A promotion removes the record of a goleveldb.
	return slices.ContainsFunc(before, func(old record) bool {
		return !slices.ContainsFunc(after, func(r record) bool { return bytes.Equal(r.Into, old.Into) })
	})
}
