package budget

import (
	"context"
	"sync"
)

const (
	// Small is the size up to which a message counts as small.
	Small = 64 << 10
	// perMessage is the fixed overhead of a message in bytes, for a goroutine and its stack.
	perMessage = 4 << 10
	// maxExempt is the size limit for exempt messages. Each client may hold one exempt message at a
	// time, outside the budget, so that thousands of clients with small messages do not wait for
	// each other.
	maxExempt = 4 << 10
)

// Memory limits the total bytes of the messages in memory. A quarter is reserved for small
// messages, so they never wait for large messages.
type Memory struct{ small, large *Pool }

// NewMemory returns a budget of total bytes. One client may use an eighth of it, or one message of
// largest bytes if that is more.
func NewMemory(total, largest int64) *Memory {
	small := total / 4
	large := total - small
	return &Memory{small: NewPool(small, small/8), large: NewPool(large, max(large/8, largest))}
}

// Half returns a child budget for one of several nodes that share m. The child draws from m, and is
// limited to half of m. One client may use an eighth of that half, or one message of largest bytes
// if that is more.
func (m *Memory) Half(largest int64) *Memory {
	smallPerClient := m.small.total / 2 / 8
	largePerClient := max(m.large.total/2/8, largest)
	return &Memory{small: m.small.Half(smallPerClient), large: m.large.Half(largePerClient)}
}

// Usage returns the bytes in use by all clients. It omits the one tiny message that each client may
// hold outside the budget.
func (m *Memory) Usage() int64 { return m.small.Usage() + m.large.Usage() }

// MemoryShare is one client's quota of a Memory. The client may also hold one "exempt" message of
// up to maxExempt bytes, which is not charged to the budget. It is safe for concurrent use.
type MemoryShare struct {
	small, large *Share

	mu         sync.Mutex
	exemptSize int // size of the client's exempt message, or noExempt
}

// noExempt is MemoryShare.exemptSize while the client holds no message outside the budget.
const noExempt = -1

// NewShare returns the quota for a new client.
func (m *Memory) NewShare() *MemoryShare {
	return &MemoryShare{small: m.small.NewShare(), large: m.large.NewShare(), exemptSize: noExempt}
}

// Acquire reserves memory for a message of n bytes. It blocks until the memory is available, or ctx
// is done. A client may hold one tiny message outside the budget, for which it does not wait.
func (s *MemoryShare) Acquire(ctx context.Context, n int) error {
	if s.takeExempt(n) {
		return nil
	}
	return s.shareFor(n).Acquire(ctx, n+perMessage)
}

// TryAcquire is like Acquire, but returns false instead of blocking.
func (s *MemoryShare) TryAcquire(n int) bool {
	return s.takeExempt(n) || s.shareFor(n).TryAcquire(n+perMessage)
}

// Release releases the memory of a message of n bytes, unless the message was never charged.
func (s *MemoryShare) Release(n int) {
	if !s.releaseExempt(n) {
		s.shareFor(n).Release(n + perMessage)
	}
}

// takeExempt reports whether a message of n bytes gets the client's exempt slot, which holds one
// tiny message without a charge to the budget.
func (s *MemoryShare) takeExempt(n int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.exemptSize >= 0 || n > maxExempt {
		return false
	}
	s.exemptSize = n
	return true
}

// releaseExempt frees the client's slot for one uncharged message, if it holds a message of n
// bytes. Messages of the same size are interchangeable, so it need not be the same message.
func (s *MemoryShare) releaseExempt(n int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.exemptSize != n {
		return false
	}
	s.exemptSize = noExempt
	return true
}

// shareFor returns the share that a message of n bytes is charged to.
func (s *MemoryShare) shareFor(n int) *Share {
	if n <= Small {
		return s.small
	}
	return s.large
}
