package skiff

import (
	"context"
	"slices"
	"time"

	"github.com/skiffdb/skiff/internal/kv/lease"
)

// WithTTL returns a handle whose writes expire: the cluster deletes each written key ttl after the
// write. ttl must be at least one second. A key can outlive its TTL by a tenth, and by more after
// an election; see [Lease].
//
// Each write through the handle restarts the TTL of its keys. Any write without a TTL, also in
// [DB.Update], removes the key's TTL.
//
// Writes through one node or client share a lease if they expire at about the same time. Each key
// counts twice towards [Limits.MaxBatchSize].
func (db *DB) WithTTL(ttl time.Duration) *DB {
	view := *db
	view.lease = ttlLease{db, ttl}
	return &view
}

// ttlLease is the leaseProvider of WithTTL. It takes its leases from the ttlLeasePool.
type ttlLease struct {
	db  *DB
	ttl time.Duration
}

func (e ttlLease) current(ctx context.Context) (uint64, error) {
	return e.db.handle.ttlLeases.lease(ctx, e.db, e.ttl)
}

func (e ttlLease) replace(ctx context.Context, ended uint64) error {
	return e.db.handle.ttlLeases.forget(ctx, ended)
}

// ttlLeasePool caches the leases of one node or client, so that writes with similar expiry times
// share a lease.
type ttlLeasePool struct {
	sem    chan struct{} // guards leases; a channel, so that waiting can be canceled
	leases []pooledLease
}

// pooledLease is a lease in the pool, with its earliest possible expiry time.
type pooledLease struct {
	id     uint64
	expiry time.Time
}

// maxPooledLeases bounds the size of the pool. A few hundred leases cover all TTLs up to a century.
const maxPooledLeases = 1 << 10

// lease returns the ID of a lease that expires between ttl and 1.1*ttl from now. If the pool has no
// such lease, it grants a new lease for 1.05*ttl.
//
// For example, a write with a TTL of 100 s grants a lease for 105 s, which writes with the same TTL
// reuse for the next 5 s. Writes that all expire at midnight also need only a few leases, although
// each write has a shorter TTL than the previous write.
func (e *ttlLeasePool) lease(ctx context.Context, db *DB, ttl time.Duration) (uint64, error) {
	if err := checkTTL(ttl); err != nil {
		return 0, err
	}
	unlock, err := e.lock(ctx)
	if err != nil {
		return 0, err
	}
	defer unlock()
	now := time.Now()
	first, last := now.Add(ttl), now.Add(ttl+ttl/10)
	e.leases = slices.DeleteFunc(e.leases, func(l pooledLease) bool { return l.expiry.Before(now) })
	if i := slices.IndexFunc(e.leases, func(l pooledLease) bool {
		// Check the wall clock too: the monotonic clock stops while the machine is suspended.
		return !l.expiry.Before(first) && !l.expiry.Round(0).Before(first.Round(0)) && !l.expiry.After(last)
	}); i >= 0 {
		return e.leases[i].id, nil
	}
	unrestricted := *db
	unrestricted.ctx, unrestricted.lease, unrestricted.backend, unrestricted.hasRole = nil, nil, db.owner, false // any writer may grant leases
	leaseTTL := min(ttl+ttl/20, lease.MaxTTL)
	granted, err := unrestricted.grant(ctx, lease.Request{TTL: leaseTTL})
	if err != nil {
		return 0, err
	}
	if len(e.leases) >= maxPooledLeases {
		e.leases = nil
	}
	e.leases = append(e.leases, pooledLease{granted.ID, now.Add(leaseTTL)})
	return granted.ID, nil
}

// forget removes a lease that was revoked or has expired, so that writes use a different lease.
func (e *ttlLeasePool) forget(ctx context.Context, id uint64) error {
	unlock, err := e.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	e.leases = slices.DeleteFunc(e.leases, func(l pooledLease) bool { return l.id == id })
	return nil
}

// lock acquires the pool's lock, or fails when ctx is done. The caller must call unlock.
func (e *ttlLeasePool) lock(ctx context.Context) (unlock func(), err error) {
	select {
	case e.sem <- struct{}{}:
		return func() { <-e.sem }, nil
	case <-ctx.Done():
		return nil, withCause(ErrNotApplied, contextError(ctx))
	}
}
