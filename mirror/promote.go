package mirror

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/records"
	"github.com/skiffdb/skiff/internal/kv/reopen"
)

// PromoteOptions configures [PromoteWith].
type PromoteOptions struct {
	// Incomplete promotes a copy even if its initial copy or a repair has not finished.
	Incomplete bool
	// Permanent makes the keys with a deadline permanent, even if it has passed. It is only for a
	// [LevelDB]. With a [Cluster], the error is [errors.ErrUnsupported].
	Permanent bool
	// OnProgress is called each time that a cluster has processed about 1 MiB of the copy.
	OnProgress func()
}

// Promotion says what a promotion has done with the keys that expire.
type Promotion struct {
	Expiring  int64 // keys that expire at their deadlines
	Deleted   int64 // keys of a lease or a lock, and keys whose deadlines have passed
	Permanent int64 // keys that have become permanent, for example because their deadlines are unknown

	// Unmarked means that further keys may have a TTL in the source, and none in the copy. The
	// mirror has not run since it, the source and the target were all upgraded from 0.19.0.
	Unmarked bool
}

// Promote makes a copy writable and stops its mirror: further writes of the mirror are refused.
// into is [Options.Into]. If the copy is not complete, Promote returns [ErrIncomplete], unless
// incomplete is true.
//
// Keys with a deadline then expire, by the target's clock. Keys of a lease or a lock are deleted, and
// keys with [skiff.ExpiryUnknown] become permanent. That follows once the copy is writable, and takes
// a pass over all keys if any of them expires. After [ErrUnfinished], call Promote again.
//
// An earlier choice of [Merge] or [Replace] does not hold after the promotion. That applies to the
// stored mirrors of these keys, and to a [Run] that is still waiting for its source.
//
// A [LevelDB] cannot expire keys, so Promote returns [ErrDeadlines] if a key has a deadline.
// Otherwise it removes the mirror's metadata, so that programs see only their own keys. No trace of
// the mirror remains, and a later run compares both sides like a first run, also with [Merge] or
// [Replace]. So stop a program that runs the mirror with one of those.
func Promote(ctx context.Context, target Target, into []byte, incomplete bool) error {
	_, err := PromoteWith(ctx, target, into, PromoteOptions{Incomplete: incomplete})
	return err
}

// PromoteWith is [Promote] with options, and counts the keys that expire.
func PromoteWith(ctx context.Context, target Target, into []byte, o PromoteOptions) (Promotion, error) {
	for {
		var p Promotion
		r, err := target.load(ctx, into)
		if err == nil && r.Copying && !r.Promoted && !o.Incomplete {
			err = ErrIncomplete
		}
		if err == nil {
			p, err = target.promote(ctx, &r, o)
			p.Unmarked = r.Expiries == expiriesUnmarked && !r.Copying && (!r.Promoted || r.Releasing)
		}

		if !errors.Is(err, ErrTakenOver) { // retry if the mirror wrote concurrently
			return p, wrap("promote", err)
		}
	}
}

// promote makes the copy writable for all clients: saving a promoted record removes the range's
// owner. It returns ErrTakenOver unless the stored record is still last.
//
// The keys are released afterwards. The end of a lease spares the keys that have an owner, and a
// failover should not wait for a pass over the data.
func (c cluster) promote(ctx context.Context, last *record, o PromoteOptions) (Promotion, error) {
	if o.Permanent { // no watch would show the change, so a mirror of this copy would keep the deadlines
		return Promotion{}, fmt.Errorf("%w: the keys of a cluster keep their TTLs", errors.ErrUnsupported)
	}
	if err := c.cancelStoredConsent(ctx, last.Into); err != nil {
		return Promotion{}, err
	}

	// A repeated promotion changes the record too, so that a waiting run drops its consent.
	promoted := *last
	promoted.Promoted, promoted.PromotedAt = true, time.Now().UTC()
	// 0.19.0 and earlier promoted without a release, and left the record unmarked.
	if !last.Promoted || last.Expiries == expiriesUnmarked {
		promoted.Releasing = last.Expiries != expiriesNone
	}

	if promoted.Releasing && !last.Promoted {
		if err := c.startLeases(ctx); err != nil {
			return Promotion{}, err
		}
	}
	if err := c.save(ctx, nil, last, &promoted, false /* lowPriority */); err != nil || !promoted.Releasing {
		return Promotion{}, err
	}

	r := releaser{cluster: c, options: o}
	if err := r.releaseAll(ctx, &promoted); err != nil {
		return r.counts, fmt.Errorf("%w: %w", ErrUnfinished, err)
	}
	return r.counts, nil
}

// startLeases makes sure that the cluster has granted a lease. Until then it assumes that no key
// expires, and would let a write drop a suspended TTL without skiff.ErrTTLUnspecified.
func (c cluster) startLeases(ctx context.Context) error {
	lease, err := c.db.NewLease(ctx, time.Minute)
	if err != nil {
		return err
	}
	return lease.Close(ctx)
}

// releaser ends the suspension of a promoted copy's TTLs. Clients may write the keys meanwhile. A
// release has no effect on a key that they have given another expiry, so it can be repeated too.
type releaser struct {
	cluster
	options PromoteOptions
	limits  skiff.Limits
	counts  Promotion
}

// releaseAll releases the keys of a promoted copy, and notes that in its record.
func (r *releaser) releaseAll(ctx context.Context, promoted *record) error {
	err := r.requireExpiries(ctx)
	if err != nil {
		return err
	}
	if r.limits, err = r.cluster.limits(ctx); err != nil {
		return err
	}

	rest := *util.BytesPrefix(promoted.Into)
	for more := true; more; {
		if rest.Start, err = r.releasePart(ctx, rest); err != nil {
			return err
		}
		more = rest.Start != nil
		if r.options.OnProgress != nil {
			r.options.OnProgress()
		}
	}

	finished := *promoted
	finished.Releasing = false
	err = r.save(ctx, nil, promoted, &finished, false /* lowPriority */)
	if errors.Is(err, ErrTakenOver) { // by a new mirror, which must not be promoted, or by another promotion
		return nil
	}
	return err
}

// releasePart releases the first keys of a range, and returns the key that follows them, if any.
func (r *releaser) releasePart(ctx context.Context, keys util.Range) (next []byte, err error) {
	var expiring []skiff.Change
	err = reopen.Do(func() (err error) {
		expiring, next, err = r.readPart(ctx, keys)
		return err
	})
	if err != nil || len(expiring) == 0 {
		return next, err
	}
	now, err := r.db.Now(ctx)
	if err != nil {
		return nil, err
	}

	staying, ended := r.classify(expiring, now)
	if err := r.deleteSuspended(ctx, ended); err != nil {
		return nil, err
	}
	if err := r.release(ctx, r.db, staying); err != nil {
		return nil, err
	}
	return next, reopen.Do(func() error { return r.count(ctx, expiring, now) })
}

// count adds released keys to the counts. It reads them again, because a release has no effect on a key
// with a lease of this cluster, such as one that Merge has kept.
func (r *releaser) count(ctx context.Context, before []skiff.Change, now time.Time) error {
	keys := util.Range{Start: before[0].Key, Limit: append(bytes.Clone(before[len(before)-1].Key), 0)}
	it := r.db.WithContext(ctx).NewKeyIterator(&keys, nil)
	defer it.Release()

	after := map[string]skiff.Expiry{}
	for it.Next() {
		after[string(it.Key())] = records.ExpiryAt(it)
	}
	if err := it.Error(); err != nil {
		return err
	}

	for _, k := range before {
		switch expiry, exists := after[string(k.Key)]; {
		case !exists:
			r.counts.Deleted++
		case expiry == skiff.ExpiryNone, r.isTooLong(k.Key):
			r.counts.Permanent++
		case endsAfter(expiry, now):
			r.counts.Expiring++
		}
	}
	return nil
}

// isTooLong reports whether only an owner can write a key, so that it cannot be released.
func (r *releaser) isTooLong(key []byte) bool { return len(key) > r.limits.MaxKeySize }

// endsAfter reports whether e is a deadline after now.
func endsAfter(e skiff.Expiry, now time.Time) bool {
	deadline, hasDeadline := e.Deadline()
	return hasDeadline && now.Before(deadline)
}

// readPart returns the keys that expire among the first keys of a range, without their values, and
// the key at which to continue.
func (r *releaser) readPart(ctx context.Context, keys util.Range) (expiring []skiff.Change, next []byte, err error) {
	s, err := r.db.WithContext(ctx).GetSnapshot()
	if err != nil {
		return nil, nil, err
	}
	defer s.Release()

	// The hash skips permanent keys at the node. It also bounds the values that one release rewrites.
	part, err := s.HashRange(ctx, keys, 0 /* trim */, batchSize)
	if err != nil || part.Expiries == nil {
		return nil, part.Next, err
	}
	if part.Next != nil {
		keys.Limit = part.Next
	}

	it := s.NewKeyIterator(&keys, nil)
	defer it.Release()
	for it.Next() {
		if e := records.ExpiryAt(it); e != skiff.ExpiryNone {
			expiring = append(expiring, skiff.Change{Key: append([]byte{}, it.Key()...), Expiry: e})
		}
	}
	return expiring, part.Next, it.Error()
}

// classify returns the keys that stay, with their new expiries, and those to delete.
func (r *releaser) classify(keys []skiff.Change, now time.Time) (staying, ended []skiff.Change) {
	for _, k := range keys {
		switch {
		case r.isTooLong(k.Key):
		case k.Expiry == skiff.ExpiryUnknown:
			staying = append(staying, skiff.Change{Key: k.Key})
		case endsAfter(k.Expiry, now):
			staying = append(staying, k)
		default:
			ended = append(ended, skiff.Change{Key: k.Key})
		}
	}
	return staying, ended
}

// deleteSuspended deletes those of the keys whose TTL is still suspended, by releasing them to a
// lease and revoking that. After an error, the lease expires by itself.
func (r *releaser) deleteSuspended(ctx context.Context, keys []skiff.Change) error {
	if len(keys) == 0 {
		return nil
	}
	lease, err := r.db.NewLease(ctx, time.Minute)
	if err != nil {
		return err
	}

	err = r.release(ctx, lease.DB(), keys)
	return errors.Join(err, lease.Close(ctx))
}

// release releases keys through db, in writes that fit the cluster's limits.
func (r *releaser) release(ctx context.Context, db *skiff.DB, keys []skiff.Change) error {
	const (
		maxKeys = 1000
		// Besides two operations on the key, there may be a condition and a marker for its lease.
		overheadPerKey = 256
	)

	for len(keys) > 0 {
		n := 0
		for size := 0; n < min(len(keys), maxKeys); n++ {
			if size += 2*len(keys[n].Key) + overheadPerKey; n > 0 && size > r.limits.MaxBatchSize {
				break
			}
		}

		releaseBatch := func() error { return suspendedTTLs.Release(db, ctx, keys[:n]) }
		if err := retryUnknownOutcome(ctx, releaseBatch); err != nil {
			return err
		}
		keys = keys[n:]
	}
	return nil
}

// promote turns the copy into ordinary data by deleting its metadata, so that the mirror's later
// writes fail. It returns ErrTakenOver if the record has changed since last was read.
func (l *levelTarget) promote(_ context.Context, last *record, o PromoteOptions) (Promotion, error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	current, err := l.db.Get(recordKey(last.Into), nil)
	if err == nil && !bytes.Equal(current, last.stored) {
		err = ErrTakenOver
	}
	if err != nil {
		return Promotion{}, err
	}

	deletions := new(leveldb.Batch)
	p, err := l.deleteExpiries(deletions, last.Into, o)
	if err == nil {
		err = l.deleteMetadata(deletions, last.Into)
	}
	return p, err
}
