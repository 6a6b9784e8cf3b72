package faults

import (
	"fmt"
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
	watches bool
	since   time.Time     // time of the last response
	longest time.Duration // longest wait since the last reset
}

// enter adds a client.
func (s *availability) enter(name string, cl *client) *clientWait {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := &clientWait{name: name, roams: cl.roams() && !cl.pinned, watches: cl.watches, since: time.Now()}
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

// historyGrace returns how much longer than other clients a watcher may wait during a fault that
// spares these clients. If it spares only roaming clients, a member may be unresponsive. A node
// waits up to RPCTimeout for that member's history before it reports ErrCompacted.
func historyGrace(spared nemesis.Clients) time.Duration {
	if spared == nemesis.RoamingClients {
		return 2 * time.Second // the default RPCTimeout
	}
	return 0
}

// check returns the longest wait among the spared clients, including ongoing waits. The error names
// one of them that has waited too long.
func (s *availability) check(spared nemesis.Clients, limit time.Duration) (longest time.Duration, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for w := range s.waits {
		if !w.roams && spared != nemesis.AllClients {
			continue
		}
		allowed := limit
		if w.watches {
			allowed += historyGrace(spared)
		}
		waited := max(w.longest, time.Since(w.since))
		if waited > allowed {
			err = fmt.Errorf("%s had no answer for %v", w.name, waited)
		}
		longest = max(longest, waited)
	}
	return longest, err
}
