package web

import (
	"slices"
	"sync"

	"github.com/skiffdb/skiff/internal/base/budget"
)

// bodyMemory is the memory budget of request bodies.
//
// A body takes memory in steps as its bytes arrive, so a client that stalls holds at most twice
// what it has sent. To keep half-received bodies from deadlocking, each declares a claim: the most
// that it can need. A step is granted only if the whole rest of the claim is free. So the body that
// was served last can always finish, and then frees what the one before it needs. This is the
// banker's algorithm for a single resource.
//
// A quarter of the budget is a reserve for small bodies, so that they do not queue behind uploads.
type bodyMemory struct {
	size int64 // of the main pool

	mu      sync.Mutex    // guards the rest, and all allocations
	free    int64         // in the main pool
	reserve int64         // free in the reserve
	queue   []*allocation // bodies that wait for memory, oldest first
}

func newBodyMemory(total int64) *bodyMemory {
	main := total - total/4
	return &bodyMemory{size: main, free: main, reserve: total / 4}
}

// allocation is the memory of one body. One goroutine uses it, and calls release.
type allocation struct {
	memory *bodyMemory
	small  bool // the body may turn out to be small, and may use the reserve

	mainBytes, reserveBytes int64         // in the main pool and in the reserve; at most one is not 0
	want, claim             int64         // total size after the requested step, and the most that it can need
	admitted                bool          // it has been granted a step of its current claim
	granted                 chan struct{} // closed when the step that waits in the queue is granted
}

// grow asks to raise the allocation to size bytes. claim is the most that the body can need.
// granted is nil if the memory is available at once, and otherwise a channel that is closed when it
// is. admitted reports whether that wait is certain to end; if not, the caller must bound it.
func (a *allocation) grow(size, claim int64) (granted <-chan struct{}, admitted bool) {
	if size <= initialBufferSize { // no more than the request itself costs
		return nil, false
	}

	m := a.memory
	m.mu.Lock()
	defer m.mu.Unlock()

	// A small body uses the reserve, a separate pool in which it does not wait.
	if a.small && a.mainBytes == 0 && size <= budget.Small && size-a.reserveBytes <= m.reserve {
		m.reserve -= size - a.reserveBytes
		a.reserveBytes = size
		return nil, false
	}

	claim = min(claim, m.size)
	a.admitted = a.admitted && claim <= a.claim // a larger claim must be admitted again
	a.want = min(size, claim)
	a.claim = claim
	if a.tryGrant(len(m.queue) > 0) {
		return nil, true
	}

	a.granted = make(chan struct{})
	m.queue = append(m.queue, a)
	return a.granted, a.admitted
}

// tryGrant raises the allocation to a.want if the rest of its claim (the most that the body can
// need) is free, and reports whether it did. othersWaiting means that bodies are ahead of this one
// in the queue. An admitted body, which already has part of its claim, may overtake them, since
// they may be waiting for its memory. A new body may not: it could starve them.
func (a *allocation) tryGrant(othersWaiting bool) bool {
	m := a.memory
	if othersWaiting && !a.admitted || a.claim-a.mainBytes > m.free {
		return false
	}

	m.free -= a.want - a.mainBytes
	m.reserve += a.reserveBytes // the body moves from the reserve to the main pool
	a.mainBytes = a.want
	a.reserveBytes = 0
	a.admitted = true
	return true
}

// release frees the memory, and leaves the queue. It then grants the queued requests that can
// proceed, oldest first, and removes them from the queue.
func (a *allocation) release() {
	m := a.memory
	m.mu.Lock()
	defer m.mu.Unlock()

	m.free += a.mainBytes
	m.reserve += a.reserveBytes
	a.mainBytes, a.reserveBytes = 0, 0

	othersWaiting := false
	m.queue = slices.DeleteFunc(m.queue, func(next *allocation) bool {
		if next == a {
			return true
		}
		if !next.tryGrant(othersWaiting) {
			othersWaiting = true
			return false
		}
		close(next.granted)
		return true
	})
}
