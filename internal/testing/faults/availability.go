package faults

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/skiffdb/skiff/internal/testing/nemesis"
)

// availability measures how long clients go without a response. It is safe for concurrent use.
type availability struct {
	mu    sync.Mutex
	waits map[*clientWait]bool // one entry per running client

	attemptsCount atomic.Bool // see nemesis.Fault.Lossy
}

// clientWait tracks how long one client goes without a response.
type clientWait struct {
	name    string
	roams   bool
	since   time.Time     // time of the last response
	longest time.Duration // longest wait since the last reset
}

// enter adds a client.
func (s *availability) enter(name string, roams bool) *clientWait {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := &clientWait{name: name, roams: roams, since: time.Now()}
	if s.waits == nil {
		s.waits = map[*clientWait]bool{}
	}
	s.waits[w] = true
	return w
}

// leave removes a client that has stopped.
func (s *availability) leave(w *clientWait) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.waits, w)
}

// served records that a client got a response.
func (s *availability) served(w *clientWait) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w.longest = max(w.longest, time.Since(w.since))
	w.since = time.Now()
}

// attempted records that a client's transaction has started an attempt.
func (s *availability) attempted(w *clientWait) {
	if s.attemptsCount.Load() {
		s.served(w)
	}
}

// reset restarts all measurements. attemptsCount makes each attempt count as a response.
func (s *availability) reset(attemptsCount bool) {
	s.attemptsCount.Store(attemptsCount)
	s.mu.Lock()
	defer s.mu.Unlock()
	for w := range s.waits {
		w.longest, w.since = 0, time.Now()
	}
}

// worst returns the longest wait among the selected clients, including ongoing waits, and that
// client's name.
func (s *availability) worst(of nemesis.Clients) (longest time.Duration, who string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for w := range s.waits {
		if d := max(w.longest, time.Since(w.since)); d > longest && (w.roams || of == nemesis.AllClients) {
			longest, who = d, w.name
		}
	}
	return longest, who
}
