package mirror

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	"github.com/syndtr/goleveldb/leveldb"
)

// Merge and Replace are the operator's consent to overwrite the target. Consent that was given before a
// promotion does not hold after it, because the promoted copy has accepted writes since. The consent
// waits for the source in two places: in a stored mirror, and in a run that is starting.

// RepeatedChoiceError means that a mirror has stopped in spite of [Merge] or [Replace], because an
// earlier run has made the same choice. It may be left over in the configuration of a service.
type RepeatedChoiceError struct {
	State string // the value of [Options.Accept] that confirms the choice for the current state
	Err   error  // [ErrPromoted], or a [*DifferenceError]
}

func (e *RepeatedChoiceError) Error() string {
	return fmt.Sprintf("%v. An earlier run has made this run's choice, so it may be left over; "+
		"to confirm it for the current state, add Options.Accept (--accept %s)", e.Err, e.State)
}

func (e *RepeatedChoiceError) Unwrap() error { return e.Err }

// dropRepeatedConsent resets this run's OnDifference if an earlier run has made that choice, unless
// Accept names the current state. It then returns that name. A supervisor's restart looks like the
// operator's new decision, so nothing else can tell them apart. A stored mirror uses a choice once.
func (m *replicator) dropRepeatedConsent(sourceID string) (unconfirmed string) {
	unconfirmed = m.unconfirmedState(sourceID)
	if unconfirmed != "" {
		m.options.OnDifference = Stop
	}
	return unconfirmed
}

// unconfirmedState returns the value of Accept that this run's choice needs, or "" if it needs none.
func (m *replicator) unconfirmedState(sourceID string) string {
	r := &m.record
	if m.options.storedName != "" || !slices.Contains(r.Choices, m.options.OnDifference) {
		return ""
	}

	// Time changes with each write to the copy, and with each comparison.
	sum := sha256.Sum256(fmt.Append(nil, sourceID, r.Cursor, r.Time.UnixMicro(), r.PromotedAt.UnixMicro()))
	state := fmt.Sprintf("%x", sum[:6])
	if m.options.Accept == state {
		return ""
	}
	return state
}

// resumesChoice reports whether an interrupted comparison had this run's choice.
func (m *replicator) resumesChoice() bool {
	return m.record.Copying && m.record.Unfinished == m.options.OnDifference
}

// choiceNeedsComparison reports whether this run's choice implies a comparison. A repeated choice does
// not, so that the mirror follows the source's deletions. But a Replace would delete the keys that a
// Merge has kept, so its comparison asks for Accept.
func (m *replicator) choiceNeedsComparison() bool {
	isNew := m.unconfirmedState(m.initialRecord.Source) == ""
	return m.options.OnDifference != Stop && isNew || m.options.OnDifference == Replace && m.record.Merged
}

// explainRepeatedConsent adds the result of dropRepeatedConsent to a refusal.
func explainRepeatedConsent(unconfirmed string, refusal error) error {
	isRefusal := errors.Is(refusal, ErrPromoted) || errors.As(refusal, new(*DifferenceError))
	if unconfirmed == "" || !isRefusal {
		return refusal
	}
	return &RepeatedChoiceError{State: unconfirmed, Err: refusal}
}

// usedChoices returns record.Choices with this run's choice.
func (m *replicator) usedChoices() []Choice {
	choice, used := m.options.OnDifference, m.record.Choices
	if choice == Stop || m.options.storedName != "" || slices.Contains(used, choice) {
		return used
	}
	return append(slices.Clip(used), choice)
}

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
