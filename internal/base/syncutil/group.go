package syncutil

import "sync"

// Group starts goroutines, and waits for them. Its methods may be called in any order, whereas a
// [sync.WaitGroup] panics if its counter grows from zero while Wait is returning. The zero value is
// ready to use.
type Group struct {
	mu      sync.Mutex
	closed  bool
	running sync.WaitGroup // incremented only under mu
}

// Go runs fn in a goroutine. After a call of Wait it does nothing, and returns false.
func (g *Group) Go(fn func()) (started bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.closed {
		g.running.Go(fn)
	}
	return !g.closed
}

// Wait prevents new goroutines from starting, and blocks until all running goroutines have exited.
func (g *Group) Wait() {
	g.mu.Lock()
	g.closed = true
	g.mu.Unlock()
	g.running.Wait()
}
