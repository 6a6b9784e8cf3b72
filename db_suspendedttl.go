package skiff

import (
	"context"
	"maps"
	"slices"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/kv/hook"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// A key with a suspended TTL reports an expiry, but nothing deletes it; see command.SuspendedLease.
// The add-ons reach these functions through package hook.

func init() {
	hook.Register(hook.SuspendedTTLs[*DB, Change, Expiry, Condition]{
		Write:       (*DB).writeSuspended,
		Release:     (*DB).releaseSuspended,
		IfSuspended: ifSuspended,
	})
}

// ifSuspended implements hook.SuspendedTTLs.IfSuspended.
func ifSuspended(key []byte) Condition {
	return Condition{condition: command.Condition{Kind: command.CondLease, Key: key, Version: command.SuspendedLease}}
}

// writeSuspended implements hook.SuspendedTTLs.Write.
func (db *DB) writeSuspended(
	ctx context.Context, b *leveldb.Batch, expiries map[string]Expiry, conditions ...Condition,
) (version uint64, err error) {
	ops, err := opsOf(b, db.space)
	if err == nil && len(expiries) > 0 {
		err = db.requireLabels(ctx, LinearizableReads)
	}
	if err != nil {
		return 0, db.wrap(ctx, "write", errorBeforeSending(err))
	}

	for _, key := range slices.Sorted(maps.Keys(expiries)) {
		put := command.Op{Key: db.space.Name([]byte(key))}
		if e := expiries[key]; e == ExpiryKept {
			ops = append(ops, command.KeepExpiry(put))
		} else {
			ops = append(ops, command.Attach(put, command.Lifetime{Lease: command.SuspendedLease, Expiry: int64(e)}))
		}
	}

	return db.WithoutTTL().writeIf(ctx, "write", ops, conditions...)
}

// releaseSuspended implements hook.SuspendedTTLs.Release.
func (db *DB) releaseSuspended(ctx context.Context, keys []Change) error {
	const op = "release keys"
	if err := db.requireLabels(ctx, LinearizableReads); err != nil {
		return db.wrap(ctx, op, errorBeforeSending(err))
	}

	var w command.Write
	var leased []leasedOps
	for _, k := range keys {
		name := db.space.Name(k.Key)
		w.Ops = append(w.Ops, command.Release(name))

		provider := db.lease
		if _, hasDeadline := k.Expiry.Deadline(); hasDeadline {
			provider = deadlineLease(k.Expiry)
		}
		if attachesKeys(provider) {
			leased = append(leased, leasedOps{provider: provider, ops: []command.Op{{Key: name}}})
		}
	}

	_, err := db.proposeAttached(ctx, op, session.NewWrite(w), leased)
	return err
}
