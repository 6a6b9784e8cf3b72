package syncutil

import (
	"context"
	"sync"
)

// KeyedSemaphore limits concurrent calls that may wait for long. The calls for one busy key can take
// all shared slots, so each key may also use a few slots of a reserve. It is safe for concurrent use.
type KeyedSemaphore struct {
	shared, reserve chan struct{}
	reservePerKey   int

	mu   sync.Mutex
	keys map[string]*keyQuota
}

// keyQuota exists while a key has calls.
type keyQuota struct {
	calls   int           // those that hold a slot, or wait for one
	permits chan struct{} // one for each call that may use the reserve
}

// NewKeyedSemaphore returns a semaphore with shared+reserve slots.
func NewKeyedSemaphore(shared, reserve, reservePerKey int) *KeyedSemaphore {
	return &KeyedSemaphore{
		shared:        make(chan struct{}, shared),
		reserve:       make(chan struct{}, reserve),
		reservePerKey: reservePerKey,
		keys:          map[string]*keyQuota{},
	}
}

// Do calls fn while it holds a slot. It returns false if ctx is done before a slot is free.
func (s *KeyedSemaphore) Do(ctx context.Context, key string, fn func()) bool {
	permits := s.addCalls(key, 1).permits
	defer s.addCalls(key, -1)

	slots := acquireEither(ctx, s.shared, permits)
	if slots == permits {
		defer func() { <-permits }()
		slots = acquireEither(ctx, s.reserve, s.shared)
	}
	if slots == nil {
		return false
	}

	defer func() { <-slots }()
	fn()
	return true
}

// acquireEither takes a slot of one semaphore, and returns that semaphore; nil if ctx is done.
func acquireEither(ctx context.Context, preferred, other chan struct{}) chan struct{} {
	select {
	case preferred <- struct{}{}:
		return preferred
	default:
	}
	select {
	case preferred <- struct{}{}:
		return preferred
	case other <- struct{}{}:
		return other
	case <-ctx.Done():
		return nil
	}
}

func (s *KeyedSemaphore) addCalls(key string, delta int) *keyQuota {
	s.mu.Lock()
	defer s.mu.Unlock()

	q := s.keys[key]
	if q == nil {
		q = &keyQuota{permits: make(chan struct{}, s.reservePerKey)}
		s.keys[key] = q
	}

	if q.calls += delta; q.calls == 0 {
		delete(s.keys, key)
	}
	return q
}
