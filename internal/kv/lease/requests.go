package lease

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skiffdb/skiff/internal/base/dedup"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// grant serves a Grant request without a key: it creates a lease with a random ID, and writes its
// record.
func (t *term) grant(ctx context.Context, ttl time.Duration, kind Kind) (Lease, error) {
	l, err := t.addLease(NewID(), ttl, kind)
	if err != nil {
		return Lease{}, err
	}
	defer t.unlockLease(l)

	if _, err := t.Write(ctx, t.grantWrite(l), Queued); err != nil {
		// If the write may still be applied, the lease must stay in memory, so that it expires.
		if errors.Is(err, errs.ErrNoSpace) && errors.Is(err, errs.ErrNotApplied) {
			t.removeLease(l) // there is nothing to revoke
		}
		return Lease{}, t.translateConflict(err)
	}

	l.since = time.Now()
	l.recordHasFullTTL = true
	return l.status(), nil
}

var errExists = errors.New("the lease already exists")

// addLease creates a lease in memory, and returns it locked; the caller must call unlockLease. This
// precedes the write of the record, so that the lease expires even if the write's result is lost.
func (t *term) addLease(id uint64, ttl time.Duration, kind Kind) (*lease, error) {
	if ttl < time.Millisecond || ttl > MaxTTL {
		return nil, errs.WithCause(errs.ErrRejected, fmt.Errorf("a lease TTL of %v is out of range", ttl))
	}

	ttl = time.Duration(milliseconds(ttl)) * time.Millisecond // round up, as the record does
	l := &lease{id: id, kind: kind, ttl: ttl, since: time.Now(), left: ttl}
	limit := MaxLeases
	if ttl <= shortTTL {
		limit += extraShortLeases
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	if t.leases[id] != nil {
		return nil, errExists
	}
	if _, ended := t.ended.Result(dedup.ID(id)); ended {
		return nil, errs.ErrLeaseEnded
	}
	if len(t.leases) >= limit {
		return nil, errs.WithCause(errs.ErrTooManyLeases,
			fmt.Errorf("the cluster has reached its limit of %d leases for a TTL of %v", limit, ttl))
	}

	t.leases[l.id] = l
	t.queue.add(l)
	t.lockLease(l)
	return l, nil
}

// grantWrite returns the write that creates the record of a lease. The write fails if the record
// exists.
func (t *term) grantWrite(l *lease) command.Write {
	recordIsAbsent := command.Condition{Kind: command.CondVersion, Key: keyspace.Lease(l.id), Version: 0}
	return command.Write{
		Conditions: []command.Condition{t.fencingCondition(), recordIsAbsent},
		Ops:        []command.Op{{Key: keyspace.Lease(l.id), Value: t.recordWith(l, l.ttl)}},
	}
}

// grantWithKey grants a lease together with its first key. If an earlier attempt has already
// granted the lease with this ID, grantWithKey returns that lease.
func (t *term) grantWithKey(ctx context.Context, req Request) (status Lease, err error) {
	l, err := t.addLease(req.ID, req.TTL, KindExplicit)
	switch {
	case err == nil:
		status, err = t.writeGrantWithKey(l, req)
	case errors.Is(err, errExists):
		status, err = t.timeToLive(ctx, req.ID)
	}
	if err != nil {
		return Lease{}, err
	}

	err = t.Read(func(s *storage.Store) error {
		status.Key, _ = firstAttachedKey(s, req.ID)
		return nil
	})
	if err == nil && status.Key == nil {
		err = errs.ErrLeaseEnded // the lease was revoked, or its key was never written
	}
	return status, err
}

// writeGrantWithKey writes the record and the first key of a lease that the caller has locked, and
// unlocks the lease. It waits for the result even if the requester gives up, because a later
// revocation must see the key. After the next takeover of the leases, the write has no effect.
func (t *term) writeGrantWithKey(l *lease, req Request) (Lease, error) {
	defer t.unlockLease(l)

	w := t.grantWrite(l)
	appendKey := command.Op{Kind: command.OpAppend, Key: req.Name, Value: req.Value}
	attachKey := command.Attach(appendKey, command.Lifetime{Lease: l.id, Expiry: command.ExpiryLeased})
	markUsed := command.Op{Key: keyspace.LeaseUsed(l.id)} // makes a concurrent revocation conflict
	w.Ops = append(w.Ops, appendKey, attachKey, markUsed)

	if _, err := t.WriteFor(t.ctx, req.Caller, w); err != nil {
		refusedForSpace := errors.Is(err, errs.ErrNoSpace) && errors.Is(err, errs.ErrNotApplied)
		if refusedForSpace || errors.Is(err, errs.ErrRejected) {
			t.removeLease(l) // there is nothing to revoke
		}
		return Lease{}, t.translateConflict(err)
	}

	l.since = time.Now()
	l.recordHasFullTTL = true
	return l.status(), nil
}

// translateConflict returns ErrNotKeeper if err is a conflict and another leader has taken over the
// leases. Other errors pass through.
func (t *term) translateConflict(err error) error {
	if errors.Is(err, errs.ErrConflict) {
		if keeperErr := t.checkNotFenced(); keeperErr != nil {
			return keeperErr
		}
	}
	return err
}

// NewID returns an unguessable lease ID, because any caller that knows the ID may use the lease.
// The ID has 53 bits, so that it fits a JavaScript number. For a grant that writes a key, it is also
// the ID of the call, and written is that key and its value; see [dedup.NewID].
func NewID(written ...[]byte) uint64 {
	for {
		if id := uint64(dedup.NewID(written...)) >> (64 - idBits); id != 0 {
			return id
		}
	}
}

// idBits is the size of a lease ID. A JavaScript number holds 53 bits exactly.
const idBits = 53

// IsID reports whether id is in the range that [NewID] returns.
func IsID(id uint64) bool { return id != 0 && id>>idBits == 0 }

// renew serves a keep-alive: it resets the remaining time to the TTL, counted from the arrival of
// the request. If the record already stores the full TTL, renew changes only the memory, and
// confirms leadership. Otherwise it first writes the full TTL to the record.
func (t *term) renew(ctx context.Context, id uint64) (Lease, error) {
	arrived := time.Now()
	l, err := t.awaitLease(ctx, id) // locks t.mu on success
	if err != nil {
		return Lease{}, err
	}

	l.renewed = true
	if l.kind == KindShared {
		l.recordHasFullTTL = false // its record needs the time of the renewal
	}
	if l.recordHasFullTTL {
		if l.since.Before(arrived) {
			l.since = arrived
		}
		t.mu.Unlock()
		return t.timeToLive(ctx, id)
	}

	t.lockLease(l)
	t.mu.Unlock()
	defer t.unlockLease(l)
	if err := t.checkpoint(ctx, l, l.ttl, Normal); err != nil {
		return Lease{}, err
	}

	if l.since.Before(arrived) {
		l.since = arrived
	}
	l.left = l.ttl
	l.recordHasFullTTL = true
	l.checkpointed = false
	return l.status(), nil
}

// timeToLive confirms leadership, and returns the status of a lease. renew uses it to confirm a
// renewal that it has made in memory.
func (t *term) timeToLive(ctx context.Context, id uint64) (Lease, error) {
	if err := t.confirmKeeper(ctx); err != nil {
		return Lease{}, err
	}
	// Look the lease up after the confirmation, during which it may have expired.
	l, err := t.awaitLease(ctx, id) // locks t.mu on success
	if err != nil {
		return Lease{}, err
	}
	defer t.mu.Unlock()
	return l.status(), nil
}

// revokeNow serves a Revoke request.
func (t *term) revokeNow(ctx context.Context, id uint64) error {
	t.ended.Finish(dedup.ID(id), struct{}{}) // the request may have overtaken the grant
	l, err := t.awaitLease(ctx, id)          // locks t.mu on success
	if err != nil {
		return err
	}
	if l.kind == KindShared {
		t.mu.Unlock()
		return errShared
	}

	t.lockLease(l)
	t.mu.Unlock()
	defer t.unlockLease(l)
	return t.revoke(ctx, l, Normal)
}

var errShared = errs.WithCause(errs.ErrRejected,
	errors.New("unrelated keys with a TTL share this lease, so it cannot be revoked; delete the key instead"))

// release serves a Release request.
func (t *term) release(ctx context.Context, id uint64) error {
	l, err := t.awaitLease(ctx, id) // locks t.mu on success
	if err != nil {
		return err
	}
	t.lockLease(l)
	t.mu.Unlock()
	defer t.unlockLease(l)

	unused := command.Condition{Kind: command.CondVersion, Key: keyspace.LeaseUsed(id), Version: 0}
	err = t.writeFenced(ctx, command.Write{
		Conditions: []command.Condition{unused},
		Ops:        []command.Op{deletion(keyspace.Lease(id))},
	}, Normal)
	if err == nil {
		t.removeLease(l)
	}
	if errors.Is(err, errs.ErrConflict) { // the lease has keys, and stays
		return nil
	}
	return err
}

// checkpoint writes left, the remaining time, to the record of a lease that the caller has locked.
func (t *term) checkpoint(ctx context.Context, l *lease, left time.Duration, priority Priority) error {
	err := t.updateRecord(ctx, l, priority, command.Op{Key: keyspace.Lease(l.id), Value: t.recordWith(l, left)})
	if errors.Is(err, errs.ErrLeaseEnded) { // a revocation was interrupted; resume it at once
		t.markRevoking(l)
	}
	return err
}

// updateRecord applies ops, which change the record of a lease that the caller has locked, on the
// condition that the record is unchanged. This fences off any abandoned write for the lease that is
// still in flight. The error is [errs.ErrLeaseEnded] if the record no longer exists.
func (t *term) updateRecord(ctx context.Context, l *lease, priority Priority, ops ...command.Op) error {
	recordKey := keyspace.Lease(l.id)
	for {
		version, err := versionOf(t.Config, recordKey)
		if err != nil {
			return err
		}
		if version == 0 { // no record: report that only if this node still manages the leases
			return cmp.Or(t.confirmKeeper(ctx), errs.ErrLeaseEnded)
		}
		err = t.writeFenced(ctx, command.Write{
			Conditions: []command.Condition{{Kind: command.CondVersion, Key: recordKey, Version: version}},
			Ops:        ops,
		}, priority)
		if !errors.Is(err, errs.ErrConflict) {
			return err
		}
		// The record has changed since it was read. Retry with its new version.
	}
}

// list returns up to pageSize leases with IDs above after, in ascending order.
func (t *term) list(ctx context.Context, after uint64) (list []Lease, err error) {
	if err := t.confirmKeeper(ctx); err != nil {
		return nil, err
	}

	err = t.Read(func(s *storage.Store) error {
		list = nil
		err := eachRecord(s, keyspace.AllLeases(after), func(id uint64, r record) bool {
			key, more := firstAttachedKey(s, id)
			list = append(list, Lease{ID: id, TTL: r.ttl, Left: r.left, Key: key, MoreKeys: more, Kind: r.kind})
			return len(list) < pageSize
		})
		return err
	})

	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range list { // the remaining time in memory is more recent than that in the record
		if l := t.leases[list[i].ID]; l != nil && l.locked == nil {
			list[i].Left = l.status().Left
		}
	}
	return list, err
}

// firstAttachedKey returns the first internal key that is attached to a lease, and whether there
// are more.
func firstAttachedKey(s *storage.Store, id uint64) (key []byte, more bool) {
	it := s.NewIterator(keyspace.Attachments(id), nil)
	defer it.Release()
	if !it.First() {
		return nil, false
	}
	key, _ = keyspace.Attached(it.Key())
	key = append([]byte{}, key...) // Next reuses the buffer
	return key, it.Next()
}
