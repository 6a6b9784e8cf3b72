package mirror

import (
	"context"
	"errors"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"golang.org/x/sync/errgroup"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/ttlhook"
)

// A copy has the expiries of its source, but does not enforce them: the source may renew a key, and
// the target's clock may be wrong. So the keys are held, and end only when the source deletes them.
// A promotion releases them.
var heldKeys = ttlhook.GetHeld[*skiff.DB, skiff.Change, skiff.Expiry, skiff.Condition]()

// expiryState is what a record says about the expiries in its copy. The values are a stored format.
type expiryState string

const (
	// expiriesUnmarked means that the copy may have expiring keys of the source as permanent ones.
	// Version 0.19.0 has run the mirror or one of its sides; see markExpiries.
	expiriesUnmarked expiryState = ""
	expiriesNone     expiryState = "none" // all keys are permanent, so a promotion need not read them
	expiriesSome     expiryState = "some" // keys may expire, and each of those says so
)

// reportsExpiries reports whether a cluster's upgrade from 0.19.0 is complete, so that it knows the
// expiry of each key. The caller needs permission to read key.
func reportsExpiries(ctx context.Context, db *skiff.DB, key []byte) (bool, error) {
	switch _, err := db.Expiry(ctx, key); {
	case err == nil, errors.Is(err, leveldb.ErrNotFound):
		return true, nil
	case errors.Is(err, skiff.ErrUnsupported):
		return false, nil
	default:
		return false, err
	}
}

func (m *replicator) sourceReportsExpiries(ctx context.Context) (bool, error) {
	return reportsExpiries(ctx, m.source, m.mapping.copiedSections()[0].keys.Start)
}

// targetHoldsExpiries reports whether the target can store expiries. A refusal is remembered for
// idleInterval, because it takes a request to each member.
func (m *replicator) targetHoldsExpiries(ctx context.Context) (bool, error) {
	if m.holdsExpiries || time.Since(m.askedTargetAt) < idleInterval {
		return m.holdsExpiries, nil
	}

	holds, err := m.target.holdsExpiries(ctx)
	if err == nil {
		m.holdsExpiries, m.askedTargetAt = holds, time.Now()
	}
	return holds, err
}

// admitExpiries returns the state of the copy's expiries after a batch. It removes the expiries from
// the batch if the target cannot store them.
func (m *replicator) admitExpiries(ctx context.Context, b batch) (expiryState, error) {
	if !b.hasExpiries() {
		return m.record.Expiries, nil
	}

	holds, err := m.targetHoldsExpiries(ctx)
	if !holds {
		b.dropExpiries()
	}
	if !holds || m.record.Expiries == expiriesUnmarked {
		return expiriesUnmarked, err
	}
	return expiriesSome, nil
}

// applyWithExpiries is apply for commits that may keep the TTL of a key which the copy lacks, as when
// MapValue has left out the key's earlier value.
func (m *replicator) applyWithExpiries(ctx context.Context, commits []skiff.Commit) error {
	err := m.apply(ctx, commits)
	if !errors.Is(err, skiff.ErrTTLUnspecified) {
		return err
	}

	if err := m.resolveKept(ctx, commits); err != nil {
		return err
	}
	return m.apply(ctx, commits)
}

// resolveKept replaces each ExpiryKept in the commits by the key's current expiry in the source. If
// that has changed since the commit, a later commit says so too.
func (m *replicator) resolveKept(ctx context.Context, commits []skiff.Commit) error {
	const maxConcurrentReads = 32
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxConcurrentReads)

	for _, c := range commits {
		for i := range c.Changes {
			change := &c.Changes[i]
			if change.Expiry != skiff.ExpiryKept || m.mapping.excluded(change.Key) {
				continue
			}

			group.Go(func() error {
				expiry, err := m.source.Expiry(ctx, change.Key)
				if errors.Is(err, leveldb.ErrNotFound) { // its deletion follows; a promotion must not revive it
					expiry, err = skiff.ExpiryLeased, nil
				}
				if err == nil {
					change.Expiry = expiry
				}
				return err
			})
		}
	}
	return group.Wait()
}

// expiryRule says which differences between the expiries of two keys count in a comparison.
type expiryRule int

const (
	ignoreExpiries expiryRule = iota
	// knownExpiries lets an unknown deadline equal none. A promotion turns the first into the second,
	// without a change that a mirror of the promoted copy would see.
	knownExpiries
	allExpiries
)

func (r expiryRule) equal(a, b skiff.Expiry) bool {
	isPermanent := func(e skiff.Expiry) bool { return e == skiff.ExpiryNone || e == skiff.ExpiryUnknown }
	return a == b || r == ignoreExpiries || r == knownExpiries && isPermanent(a) && isPermanent(b)
}

// rule returns the expiryRule for judging a copy in this state.
func (s expiryState) rule() expiryRule {
	if s == expiriesUnmarked {
		return ignoreExpiries
	}
	return knownExpiries
}
