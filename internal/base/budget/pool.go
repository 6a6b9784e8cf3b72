// Package budget provides weighted semaphores with a quota per client, for bytes of memory or slots
// of work. Requests that do not fit wait in FIFO order. A client can use only its share, so a
// single client cannot exhaust a budget. A client that waits for its own share does not block other
// clients.
package budget

import (
	"context"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/semaphore"
)

// Pool is a weighted semaphore that clients use through their shares. It is safe for concurrent
// use.
type Pool struct {
	total      int64                 // capacity
	perClient  int64                 // the most that one client may hold
	semaphores []*semaphore.Weighted // this pool's semaphore, followed by its parents' semaphores
	usage      atomic.Int64
}

// NewPool returns a pool with the capacity total, of which one client may hold at most share.
func NewPool(total, share int64) *Pool {
	return &Pool{
		total:      total,
		perClient:  min(share, total),
		semaphores: []*semaphore.Weighted{semaphore.NewWeighted(total)},
	}
}

// Half returns a child pool for one of several groups of clients. The child draws from p, and is
// limited to half of p. One client may hold at most share.
func (p *Pool) Half(share int64) *Pool {
	half := NewPool((p.total+1)/2, share)
	half.semaphores = append(half.semaphores, p.semaphores...)
	return half
}

// Usage returns the amount that is held through this pool's shares.
func (p *Pool) Usage() int64 { return p.usage.Load() }

// Share is one client's quota of a pool. It is safe for concurrent use.
type Share struct {
	pool       *Pool
	semaphores []*semaphore.Weighted // the client's semaphore, followed by the pools' semaphores
}

// NewShare returns the quota for a new client.
func (p *Pool) NewShare() *Share {
	return &Share{
		pool:       p,
		semaphores: append([]*semaphore.Weighted{semaphore.NewWeighted(p.perClient)}, p.semaphores...),
	}
}

// Acquire acquires n units, and blocks until they are free or ctx is done. A request for more than
// the share is reduced to the whole share, so it waits until the client holds nothing else.
func (s *Share) Acquire(ctx context.Context, n int) error {
	units := s.clamp(n)
	for i, sem := range s.semaphores {
		if err := sem.Acquire(ctx, units); err != nil {
			release(s.semaphores[:i], units)
			return err
		}
	}
	s.pool.usage.Add(units)
	return nil
}

// TryAcquire is like Acquire, but returns false instead of blocking.
func (s *Share) TryAcquire(n int) bool {
	units := s.clamp(n)
	for i, sem := range s.semaphores {
		if !sem.TryAcquire(units) {
			release(s.semaphores[:i], units)
			return false
		}
	}
	s.pool.usage.Add(units)
	return true
}

// Release undoes a successful Acquire or TryAcquire with the same n.
func (s *Share) Release(n int) {
	units := s.clamp(n)
	s.pool.usage.Add(-units)
	release(s.semaphores, units)
}

// release releases the outermost pool first, so that a waiter that is woken by its own share also
// finds capacity in the pool.
func release(semaphores []*semaphore.Weighted, n int64) {
	for _, s := range slices.Backward(semaphores) {
		s.Release(n)
	}
}

// clamp limits n to what one client may hold, because a larger request could never succeed.
func (s *Share) clamp(n int) int64 { return min(int64(n), s.pool.perClient) }
