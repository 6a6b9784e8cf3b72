package skiff

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/skiffdb/skiff/internal/kv/hook"
	"github.com/skiffdb/skiff/internal/kv/lease"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// Expiry says when a key expires. It is a deadline (see [Expiry.Deadline]), or one of the constants.
// It never reveals the ID of a lease.
type Expiry int64

// The values of [Expiry] that are not deadlines.
const (
	ExpiryNone   Expiry = 0                    // the key is permanent
	ExpiryLeased Expiry = command.ExpiryLeased // the key lasts as long as a [Lease] or a lock
	// ExpiryUnknown means that the key has a TTL or a lease, but Skiff does not know which. Version
	// 0.19.0 and earlier did not record that.
	ExpiryUnknown Expiry = command.ExpiryUnknown
	// ExpiryKept occurs only in a watch, after a write through [DB.KeepTTL]. The key has the same
	// expiry as before.
	ExpiryKept Expiry = command.ExpiryKept
)

// ExpiresAt returns the Expiry for a deadline, which is by the cluster's clock; see [DB.Now].
func ExpiresAt(deadline time.Time) Expiry { return Expiry(max(deadline.UnixMicro(), 1)) }

// Deadline returns when the TTL of a key ends, by the cluster's clock; see [DB.Now]. The cluster
// deletes the key then or later, as [DB.WithTTL] describes. ok is false if e is not a deadline.
func (e Expiry) Deadline() (deadline time.Time, ok bool) {
	if e <= 0 {
		return time.Time{}, false
	}
	return time.UnixMicro(int64(e)), true
}

// String returns the deadline in RFC 3339, or "never", "lease", "unknown" or "kept".
func (e Expiry) String() string {
	switch e {
	case ExpiryNone:
		return "never"
	case ExpiryLeased:
		return "lease"
	case ExpiryKept:
		return "kept"
	}

	if deadline, ok := e.Deadline(); ok {
		return deadline.UTC().Format(time.RFC3339Nano)
	}
	return "unknown"
}

// Expiry returns when a key expires, or leveldb.ErrNotFound. After an upgrade from 0.19.0 or
// earlier, the error is [ErrUnsupported] for a while, as for [DB.KeepTTL].
func (db *DB) Expiry(ctx context.Context, key []byte) (Expiry, error) {
	if err := db.checkOpen(); err != nil {
		return 0, err
	}
	if err := db.requireLabels(ctx, db.consistency); err != nil {
		return 0, db.wrap(ctx, "get expiry", err)
	}

	found, err := db.getExpiring(ctx, key)
	return found.Expiry, err
}

// Now returns the cluster's time, by which deadlines are measured. It is the latest time that a
// majority of the voters' clocks have reached, so the caller's clock does not affect it.
func (db *DB) Now(ctx context.Context) (time.Time, error) {
	if err := db.checkOpen(); err != nil {
		return time.Time{}, err
	}
	now, err := db.clusterTime(ctx)
	return now, db.wrap(ctx, "get the time", err)
}

// clusterTime is [DB.Now] without the wrapping of errors.
func (db *DB) clusterTime(ctx context.Context) (time.Time, error) {
	if err := db.awaitMinLevel(ctx); err != nil {
		return time.Time{}, err
	}
	reply, err := requestLease.send(ctx, db.backend, lease.Request{Op: lease.Now})
	if err != nil {
		return time.Time{}, err
	}
	return time.UnixMicro(reply.Time), nil
}

// SetExpiry gives one key in the batch of [DB.WriteIf] an expiry, in place of the handle's. Use it to
// copy keys with their deadlines. The key is deleted up to a tenth of its remaining time late, and
// no sooner than a second after the write. A write with deadlines takes one more round trip.
//
// A lease cannot be copied, so with [ExpiryLeased] or [ExpiryUnknown] the write fails with
// [ErrRejected].
func SetExpiry(key []byte, e Expiry) Condition {
	return Condition{condition: command.Condition{Key: slices.Clone(key)}, expiry: &e}
}

// providerOf returns the leaseProvider for an argument of [SetExpiry].
func providerOf(e Expiry) (leaseProvider, error) {
	switch {
	case e == ExpiryNone:
		return noLease{}, nil
	case e == ExpiryKept:
		return keptLease{}, nil
	case e > 0:
		return deadlineLease(e), nil
	}
	return nil, withCause(ErrRejected, errors.New("a key's lease cannot be copied; give the key a deadline, or none"))
}

// requireLabels returns an [ErrUnsupported] until each key with a lease names it in its header. That
// state is final, so the handle remembers it.
func (db *DB) requireLabels(ctx context.Context, c Consistency) error {
	if db.handle.labeled.Load() {
		return nil
	}
	if err := db.awaitMinLevel(ctx); err != nil {
		return err
	}

	unlabeled, err := db.backend.Has(ctx, byte(c), keyspace.Unlabeled, nil)
	if err != nil {
		return err
	}
	if unlabeled {
		return withCause(ErrUnsupported,
			errors.New("the leader is still recording the TTLs of keys from before the upgrade; retry later"))
	}

	if c != StaleReads { // a stale node may not have reached the level yet
		db.handle.labeled.Store(true)
	}
	return nil
}

func init() {
	hook.Register(hook.TTLs[*DB, Change]{
		Get:           (*DB).getExpiring,
		Permanent:     (*DB).permanentByDefault,
		Until:         (*DB).until,
		ReleaseLeases: (*DB).releaseLeases,
	})
}

// getExpiring reads a key with its version and its expiry.
func (db *DB) getExpiring(ctx context.Context, key []byte) (Change, error) {
	if err := db.checkOpen(); err != nil {
		return Change{}, err
	}
	value, version, expiry, err := db.backend.GetExpiring(ctx, byte(db.consistency), db.space.Name(key))
	return Change{Key: key, Value: value, Version: version, Expiry: Expiry(expiry)}, db.wrap(ctx, "get", err)
}

// Expiry returns the expiry of the current key, for the command's scans. In a transaction, it is
// always ExpiryNone.
func (it *dbIterator) Expiry() Expiry {
	if stored, ok := it.keys.Iterator.(interface{ Expiry() int64 }); ok {
		return Expiry(stored.Expiry())
	}
	return ExpiryNone
}
