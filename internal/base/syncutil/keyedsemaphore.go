package syncutil

import (
	"context"
	"sync"
)

// KeyedSemaphore limits concurrent calls that may wait for long. The calls for one busy key can take
// all shared slots, so a key's first few calls may also use a reserve. Waiters are served in FIFO
// order. It is safe for concurrent use.
type KeyedSemaphore struct {
	shared, reserve chan struct{}
	reservePerKey   int

	mu    sync.Mutex
	calls map[string]int // by key: those that hold a slot, or wait for one
}

// NewKeyedSemaphore returns a semaphore with shared+reserve slots.
func NewKeyedSemaphore(shared, reserve, reservePerKey int) *KeyedSemaphore {
	return &KeyedSemaphore{
		shared: make(chan struct{}, shared), reserve: make(chan struct{}, reserve),
		reservePerKey: reservePerKey, calls: map[string]int{},
	}
}

// Do calls fn while it holds a slot. It returns false if ctx is done before a slot is free.
func (s *KeyedSemaphore) Do(ctx context.Context, key string, fn func()) bool {
	reserve := s.reserve
	if s.count(key, 1) > s.reservePerKey {
		reserve = nil
	}
	defer s.count(key, -1)
	select {
	case s.shared <- struct{}{}:
		defer func() { <-s.shared }()
	case reserve <- struct{}{}:
		defer func() { <-reserve }()
	case <-ctx.Done():
		return false
	}
	fn()
	return true
}

// count adds delta to the number of calls for a key, and returns the sum.
func (s *KeyedSemaphore) count(key string, delta int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := s.calls[key] + delta
	if s.calls[key] = n; n == 0 {
		delete(s.calls, key)
	}
	return n
}
