package statemachine

import (
	"sync"
	"sync/atomic"
)

// appliedIndex is the index of the last applied entry. It only grows, and callers can wait for it
// to grow. The zero value is ready to use. It is safe for concurrent use.
type appliedIndex struct {
	current atomic.Uint64 // changed under mu

	mu    sync.Mutex
	grown chan struct{} // closed when the index grows; nil if nothing waits
}

// Applied returns the index of the last applied entry.
func (m *Machine) Applied() uint64 { return m.applied.value() }

// Advanced returns a channel that is closed the next time the applied index grows, even if it is
// then still below index. If index is already applied, the channel is already closed.
func (m *Machine) Advanced(index uint64) <-chan struct{} { return m.applied.whenAdvanced(index) }

func (a *appliedIndex) value() uint64 { return a.current.Load() }

// advance raises the index, and wakes all waiters. It ignores a lower or equal index.
func (a *appliedIndex) advance(to uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if to <= a.current.Load() {
		return
	}
	a.current.Store(to)
	if a.grown != nil {
		close(a.grown)
		a.grown = nil
	}
}

// closedChan is always closed.
var closedChan = func() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

// whenAdvanced implements [Machine.Advanced].
func (a *appliedIndex) whenAdvanced(index uint64) <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.current.Load() >= index {
		return closedChan
	}
	if a.grown == nil {
		a.grown = make(chan struct{})
	}
	return a.grown
}
