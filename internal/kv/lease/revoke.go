package lease

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/skiffdb/skiff/internal/base/dedup"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

const (
	// maxDeleteKeys and maxDeleteBytes limit the number and total size of the keys that one write
	// deletes.
	maxDeleteKeys  = 500
	maxDeleteBytes = 256 << 10

	// maxOverdue is for how long after a lease's deadline its deletions are throttled. Writers could
	// outpace throttled deletions forever.
	maxOverdue = 30 * time.Second
	// maxOverdueKeys replaces maxDeleteKeys once a lease is overdue by twice maxOverdue. A lease has
	// one batch in flight, so slow commits need large batches.
	maxOverdueKeys = 2000
	// maxOverdueOps limits the operations of all Overdue writes in flight, and so the delay of other
	// writes. It fits two of the largest batches, with two operations per key.
	maxOverdueOps = 1 << 13
)

// revoke deletes a lease and its keys, after a Revoke request or on expiry. The caller has locked
// the lease. A lease with few keys takes a single write. Otherwise a first write marks the lease as
// revoking, so that no more keys can be attached, and background writes delete the keys in batches.
// priority applies to the single write.
func (t *term) revoke(ctx context.Context, l *lease, priority Priority) error {
	w, keys, complete, err := t.buildDeletions(l.id, nil, maxDeleteKeys)
	if err == nil && complete {
		t.markHandover(&w)
		// Also delete the lease's usage marker, and its record under either of its two keys.
		w.Ops = append(w.Ops, deletion(keyspace.LeaseUsed(l.id)), deletion(keyspace.Lease(l.id)))
		if !requiresRecord(w, l.id) { // otherwise this deletion would only leave a tombstone
			w.Ops = append(w.Ops, deletion(revokingKey(l.id)))
		}
		err = t.writeDeletions(ctx, l, w, priority)
	}

	tooManyKeys := err == nil && !complete
	// ErrConflict: a key or the lease was written concurrently. ErrReadOnly: a key is under a
	// prefix that only its owner, such as a mirror, may write.
	if tooManyKeys || errors.Is(err, errs.ErrConflict) || errors.Is(err, errs.ErrReadOnly) {
		err = t.revokeInBatches(ctx, l, maxOverdueKeys)
	} else if needsFewerKeys(err) && keys > 1 {
		err = t.revokeInBatches(ctx, l, fewerKeys(keys))
	}

	if err == nil {
		t.ended.Finish(dedup.ID(l.id), struct{}{})
		t.removeLease(l)
	}
	return err
}

// requiresRecord reports whether a write from buildDeletions applies only if the lease has its
// usual record. The lease then has none under revokingKey.
func requiresRecord(w command.Write, id uint64) bool {
	record := keyspace.Lease(id)
	return slices.ContainsFunc(w.Conditions, func(c command.Condition) bool {
		return c.Version != 0 && bytes.Equal(c.Key, record)
	})
}

// needsFewerKeys reports whether a smaller batch can succeed after err. Nearly full disks accept only
// small batches of deletions, and rows can have too many index entries for one write.
func needsFewerKeys(err error) bool {
	return errors.Is(err, errs.ErrNoSpace) || errors.Is(err, errs.ErrTooLarge)
}

// fewerKeys returns the number of keys for the next batch, after one that was too large.
func fewerKeys(keys int) int { return max(keys/4, 1) }

// writeFenced applies w on the condition that no other leader has taken over the leases. If one
// has, the error is ErrNotKeeper.
func (t *term) writeFenced(ctx context.Context, w command.Write, priority Priority) error {
	w.Conditions = append(w.Conditions, t.fencingCondition())
	_, err := t.Write(ctx, w, priority)
	return t.translateConflict(err)
}

// writeDeletions applies deletions for a lease with a priority, or unthrottled once the lease is
// overdue. The conditions of w make it safe to send it twice.
func (t *term) writeDeletions(ctx context.Context, l *lease, w command.Write, priority Priority) error {
	inTime, err := untilOverdue(ctx, l.deadline(), func(ctx context.Context) error {
		return t.writeFenced(ctx, w, priority)
	})
	if inTime {
		return err
	}

	ops := int64(len(w.Ops))
	if t.overdueOps.Acquire(ctx, ops) != nil {
		return errs.ContextError(ctx)
	}
	defer t.overdueOps.Release(ops)
	return t.writeFenced(ctx, w, Overdue)
}

// untilOverdue runs a throttled write, and cancels it maxOverdue after it was due. If inTime is
// false, the write may or may not be applied, and the caller must repeat it without throttling.
func untilOverdue(ctx context.Context, due time.Time, write func(context.Context) error) (inTime bool, err error) {
	throttled, cancel := context.WithDeadline(ctx, due.Add(maxOverdue))
	defer cancel()
	if throttled.Err() != nil && ctx.Err() == nil {
		return false, nil
	}
	err = write(throttled)
	return err == nil || throttled.Err() == nil || ctx.Err() != nil, err
}

// batchKeys returns how many keys the next write may delete.
func (l *lease) batchKeys() int {
	if time.Since(l.deadline()) >= 2*maxOverdue {
		return maxOverdueKeys
	}
	return maxDeleteKeys
}

// revokeInBatches revokes a lease that a single write could not. It first moves the lease's record
// to revokingKey, so that no more keys can be attached, and a new leader resumes the revocation. It
// then deletes the keys in batches of up to maxKeys. A key under a prefix that has an owner, such as
// a mirror, is read-only: that key stays, and only its attachment is deleted.
func (t *term) revokeInBatches(ctx context.Context, l *lease, maxKeys int) error {
	putRevoking := command.Op{Key: revokingKey(l.id), Value: t.recordWith(l, 0)}
	err := t.updateRecord(ctx, l, Normal, deletion(keyspace.Lease(l.id)), putRevoking)
	if errors.Is(err, errs.ErrLeaseEnded) { // an earlier attempt has already marked the lease
		err = nil
	}
	if err == nil {
		t.markRevoking(l)
	}

	var from []byte // skips the tombstones of earlier batches
	for err == nil {
		batch, keys, complete, readErr := t.buildDeletions(l.id, from, min(maxKeys, l.batchKeys()))
		if readErr != nil {
			return readErr
		}
		if complete {
			batch.Ops = append(batch.Ops, deletion(keyspace.LeaseUsed(l.id)), deletion(revokingKey(l.id)))
		}

		err = t.writeDeletions(ctx, l, batch, Background)
		switch {
		case err == nil && complete:
			return nil
		case err == nil: // continue with the next batch
			from = batch.Ops[0].Key // an attachment
		case errors.Is(err, errs.ErrConflict): // a key was written concurrently; read it again
			err = nil
		case needsFewerKeys(err) && keys > 1:
			maxKeys = fewerKeys(keys)
			err = nil
		case errors.Is(err, errs.ErrReadOnly) && maxKeys > 1: // a key has an owner; continue key by key
			maxKeys = 1
			err = nil
		case errors.Is(err, errs.ErrReadOnly): // this key has an owner
			if err = t.writeDeletions(ctx, l, sparingKeys(batch), Background); errors.Is(err, errs.ErrConflict) {
				err = nil
			}
		}
	}
	return err
}

// sparingKeys turns a write from buildDeletions into one that leaves the keys. Their TTLs are
// suspended from then on; see command.SuspendedLease.
func sparingKeys(w command.Write) command.Write {
	w.Ops = slices.DeleteFunc(slices.Clone(w.Ops), func(op command.Op) bool { return !keyspace.Leases.Has(op.Key) })
	return w
}

func deletion(key []byte) command.Op { return command.Op{Kind: command.OpDelete, Key: key} }

// buildDeletions returns a write that deletes the first attachments of a lease, up to maxKeys, and
// their keys. An attachment is the record that ties a key to the lease. A key that was overwritten
// since it was attached is not deleted. The write fails if one of the keys to delete, or the lease,
// changes first. count is the number of attachments in the write, and complete reports whether no
// others remain. If from is not nil, the lease has no attachments before it.
func (t *term) buildDeletions(
	id uint64, from []byte, maxKeys int,
) (w command.Write, count int, complete bool, err error) {
	err = t.Read(func(s *storage.Store) error {
		w = command.Write{}
		count = 0
		complete = true

		// Every write that attaches a key also sets the key LeaseUsed. Read its version before the
		// attachments, so that the write fails if the iterator misses a new attachment.
		usedVersion, err := storedVersion(s, keyspace.LeaseUsed(id))
		if err != nil {
			return err
		}
		recordVersion, err := storedVersion(s, keyspace.Lease(id))
		if err != nil {
			return err
		}

		// A renewal rewrites the lease's record, so the second condition fails the write after one.
		w.Conditions = append(w.Conditions,
			command.Condition{Kind: command.CondVersion, Key: keyspace.LeaseUsed(id), Version: usedVersion},
			command.Condition{Kind: command.CondVersion, Key: keyspace.Lease(id), Version: recordVersion})

		attachments := keyspace.Attachments(id)
		if from != nil {
			attachments.Start = from
		}
		it := s.NewIterator(attachments, nil)
		defer it.Release()

		for size := 0; it.Next(); count++ {
			attachment := slices.Clone(it.Key())
			size += len(attachment)
			if count > 0 && (count == maxKeys || size > maxDeleteBytes) {
				complete = false
				break
			}

			w.Ops = append(w.Ops, deletion(attachment))
			key, _ := keyspace.Attached(attachment)
			if keyspace.IsSystem(key) || keyspace.IsReserved(key) {
				continue // no DB handle can have written such a key
			}

			header, _, err := storedHeader(s, key)
			if err != nil {
				return err
			}
			// A label survives KeepTTL, so a hot key cannot delay its deletion. Without a label, a key
			// and its attachment have the same version until the key is overwritten.
			unchanged := command.Condition{Kind: command.CondVersion, Key: key, Version: header.Version}
			switch version := header.Version; {
			case header.Lease == id:
				unchanged.Kind, unchanged.Version = command.CondLease, id
			case version != 0 && version == it.Version():
			default:
				continue
			}
			w.Ops = append(w.Ops, deletion(key))
			w.Conditions = append(w.Conditions, unchanged)
		}
		return it.Error()
	})
	return w, count, complete, err
}
