package mirror

import (
	"context"
	"errors"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"golang.org/x/sync/errgroup"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/kv/hook"
)

// A copy has the expiries of its source, but does not enforce them: the source may renew a key, and
// the target's clock may be wrong. So the TTLs are suspended, and a key stays until the source
// deletes it. A promotion releases the keys, which then expire by themselves.
var suspendedTTLs = hook.Get[hook.SuspendedTTLs[*skiff.DB, skiff.Change, skiff.Expiry, skiff.Condition]]()

// expiryState is what a record says about the expiries in its copy. The values are a stored format.
type expiryState string

const (
	// expiriesUnmarked means that the copy may have expiring keys of the source as permanent ones.
	// They are from when the mirror or one of its sides ran 0.19.0 or earlier; see markExpiries.
	expiriesUnmarked expiryState = ""
	expiriesNone     expiryState = "none" // all keys are permanent, so a promotion need not read them
	expiriesSome     expiryState = "some" // keys may expire, and each of those says so
)

// requireExpiries returns [skiff.ErrUnsupported] unless a cluster knows the expiry of each key. After
// an upgrade from 0.19.0 or earlier, its leader first has to record them. The caller needs
// permission to read key.
func requireExpiries(ctx context.Context, db *skiff.DB, key []byte) error {
	if _, err := db.Expiry(ctx, key); !errors.Is(err, leveldb.ErrNotFound) {
		return err
	}
	return nil
}

// awaitExpiries returns once both sides know the expiry of each key. An upgrade records them without
// a change, so call it before a snapshot is taken. It waits only for a leader that is still recording
// them, and not with Once.
func (m *replicator) awaitExpiries(ctx context.Context) error {
	for {
		err := requireExpiries(ctx, m.source, m.mapping.copiedSections()[0].keys.Start)
		if err == nil {
			err = m.target.requireExpiries(ctx)
		}

		_, needsUpgrade := errors.AsType[*skiff.LevelError](err)
		if !errors.Is(err, skiff.ErrUnsupported) || needsUpgrade || m.options.Once {
			return err
		}
		if !syncutil.Sleep(ctx, time.Second) {
			return errs.ContextCause(ctx)
		}
	}
}

// after returns the state of a copy's expiries after a batch.
func (s expiryState) after(b batch) expiryState {
	if s == expiriesNone && b.hasExpiries() {
		return expiriesSome
	}
	return s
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
