package lease

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// Pool caches the leases of one node or client, so that writes with similar expiry times
// share a lease. The zero value is an empty pool. It is safe for concurrent use.
type Pool struct {
	mu     sync.Mutex
	leases []*pooledLease
}

// pooledLease is a lease in the pool, with its earliest possible expiry time.
type pooledLease struct {
	ttl     time.Duration
	expiry  time.Time
	done    chan struct{} // closed when the grant has set the fields below
	granted time.Time
	time    int64 // the cluster's time at the grant; 0 if it is not known
	id      uint64
	err     error
}

// maxPooledLeases bounds the size of the pool. A few hundred leases cover all TTLs up to a century.
const maxPooledLeases = 1 << 10

// fits reports whether the lease expires between ttl and 1.1*ttl after now.
func (l *pooledLease) fits(now time.Time, ttl time.Duration) bool {
	earliest := now.Add(ttl)
	// Round(0) selects the wall clock. The monotonic clock stops while the machine is suspended.
	tooEarly := l.expiry.Before(earliest) || l.expiry.Round(0).Before(earliest.Round(0))
	latest := cmp.Or(l.granted, now).Add(l.ttl) // a slow grant postpones the expiry
	return !tooEarly && !latest.After(earliest.Add(ttl/10))
}

// clusterTime converts a moment to the cluster's time, or returns 0 if the grant has not told it.
// Only the time since the grant counts, so this machine's clock may be wrong. The result is early by
// the delay of the grant's reply, so a deadline that fits never lies after the end of the lease.
func (l *pooledLease) clusterTime(moment time.Time) int64 {
	if l.time == 0 {
		return 0
	}

	elapsed := moment.Sub(l.granted)
	if elapsed > 0 { // as in fits, the wall clock covers a suspension
		elapsed = max(elapsed, moment.Round(0).Sub(l.granted.Round(0)))
	}
	return l.time + elapsed.Microseconds()
}

// endsBefore reports whether the lease is known to be able to expire before a time of the cluster.
func (l *pooledLease) endsBefore(clusterTime int64) bool {
	return l.time != 0 && l.time+l.ttl.Microseconds() < clusterTime
}

// PoolRequest asks for a lease that fits TTL. The pool fills in Assigned.
type PoolRequest struct {
	TTL time.Duration
	// NotBefore, if not 0, raises TTL so that the lease lasts until this time of the cluster, in
	// microseconds since 1970. It has no effect if the leader does not know that time.
	NotBefore int64
	Assigned  *Assignment
}

// Assignment is the result of a PoolRequest.
type Assignment struct {
	ID   uint64
	Time int64 // of the request, in microseconds since 1970 by the cluster's clock; 0 if it is not known
}

// GrantFunc asks the leader for a lease.
type GrantFunc func(ctx context.Context, ttl time.Duration) (Reply, error)

// Assign gives each request a lease that fits. If the pool has none, it grants a new lease for
// 1.05*ttl.
//
// For example, a write with a TTL of 100 s grants a lease for 105 s, which writes with the same TTL
// reuse for the next 5 s. Writes that all expire at midnight also need only a few leases, although
// each write has a shorter TTL than the previous write.
func (p *Pool) Assign(ctx context.Context, requests []PoolRequest, grant GrantFunc) error {
	for len(requests) > 0 {
		chosen, missing, now := p.choose(requests)
		if len(missing) > 0 {
			if err := p.grantAll(ctx, missing, grant); err != nil {
				return err
			}
		}

		var again []PoolRequest
		for i, l := range chosen {
			select {
			case <-l.done:
			case <-ctx.Done():
				return errs.ContextError(ctx)
			}

			r := requests[i]
			*r.Assigned = Assignment{ID: l.id, Time: l.clusterTime(now)}
			switch {
			case l.err != nil: // the grant was another writer's, which may just have given up
				again = append(again, r)
			case l.endsBefore(r.NotBefore):
				left := min(r.NotBefore-r.Assigned.Time, MaxTTL.Microseconds())
				again = append(again, PoolRequest{TTL: time.Duration(left) * time.Microsecond, Assigned: r.Assigned})
			}
		}
		requests = again
	}
	return nil
}

// choose returns a lease for each request, as of now. The caller must grant those in missing.
func (p *Pool) choose(requests []PoolRequest) (chosen, missing []*pooledLease, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now = time.Now()
	p.leases = slices.DeleteFunc(p.leases, func(l *pooledLease) bool { return l.err != nil || l.expiry.Before(now) })
	if len(p.leases) >= maxPooledLeases {
		p.leases = nil
	}
	for _, r := range requests {
		i := slices.IndexFunc(p.leases, func(l *pooledLease) bool { return l.fits(now, r.TTL) })
		if i < 0 {
			ttl := min(r.TTL+r.TTL/20, MaxTTL)
			l := &pooledLease{ttl: ttl, expiry: now.Add(ttl), done: make(chan struct{})}
			i = len(p.leases)
			p.leases = append(p.leases, l)
			missing = append(missing, l)
		}
		chosen = append(chosen, p.leases[i])
	}
	return chosen, missing, now
}

// grantAll asks the leader for leases. The grants run concurrently: in sequence, the short leases of
// a write could expire before its long ones exist.
//
// It holds no lock meanwhile. A lease for a second fits for only 50 ms, so writers that waited in
// turn for slower grants would each need their own.
func (p *Pool) grantAll(ctx context.Context, leases []*pooledLease, grant GrantFunc) error {
	var grants errgroup.Group
	for _, l := range leases {
		grants.Go(func() error {
			reply, err := grant(ctx, l.ttl)
			p.mu.Lock()
			defer p.mu.Unlock()
			l.granted = time.Now()
			l.time = reply.Time
			l.id = reply.Lease.ID
			l.err = err
			close(l.done)
			return err
		})
	}
	return grants.Wait()
}

// IDs returns the IDs of the leases that have been granted.
func (p *Pool) IDs() (ids []uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, l := range p.leases {
		if l.id != 0 {
			ids = append(ids, l.id)
		}
	}
	return ids
}

// Forget removes a lease that was revoked or has expired, so that writes use a different lease.
func (p *Pool) Forget(id uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.leases = slices.DeleteFunc(p.leases, func(l *pooledLease) bool { return l.id == id })
}
