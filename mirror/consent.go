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

// dropExpiredConsent resets this run's OnDifference if a promotion has followed that choice. The
// caller has just loaded m.record. If that shows a promotion, the stored mirror shows it too.
func (m *replicator) dropExpiredConsent(ctx context.Context) error {
	if m.options.OnDifference == Stop {
		return nil
	}

	isWritable := m.record.Promoted || m.record.stored == nil // a promotion removes the record of a goleveldb
	expired := isWritable && !bytes.Equal(m.record.stored, m.recordAtStart.stored)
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
