package faults

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/skiffdb/skiff"
)

// Workload defines a mix of client operations, and a check of their history.
type Workload struct {
	Name  string
	start func(*scope) work
}

// work is a running workload.
type work interface {
	// begin writes the initial data.
	begin(ctx context.Context) error

	// client returns the step that one client repeats. The steps of several clients run
	// concurrently.
	client(cl *client) (step func())

	// check reports anomalies in the history. It is called after the clients have stopped, when all
	// members are up and healthy.
	check(ctx context.Context)
}

// All returns all workloads.
func All() []Workload {
	return []Workload{Registers, Lists, Bank, Sets, Counters, Tokens, Imports, StaleReads, Views, Watches, HTTP}
}

// scope is the part of a Load that belongs to one workload, with its own range of keys. It is safe
// for concurrent use.
type scope struct {
	*Load
	name   string
	prefix string // prefix of the workload's keys
	steps  int    // steps so far; guarded by Load.mu
	good   int    // successful operations; guarded by Load.mu

	refused int // writes that failed with ErrRejected; guarded by Load.mu

	mu sync.Mutex // guards the workload's history
}

// key returns a key in the workload's range.
func (s *scope) key(name string) []byte { return []byte(s.prefix + name) }

// now returns a strictly increasing logical time. It is a counter because two clock readings can be
// equal, and in a synctest bubble most are.
func (s *scope) now() int64 { return s.clock.Add(1) }

// failf fails the test, with the workload's name as a prefix.
func (s *scope) failf(format string, args ...any) {
	s.t.Helper()
	s.Load.failf(s.name+": "+format, args...)
}

// outcome is the result of a write.
type outcome int

const (
	applied outcome = iota
	notApplied
	unknown
)

func (o outcome) String() string { return [...]string{"applied", "not applied", "unknown"}[o] }

// wrote counts a write, and returns its outcome.
func (s *scope) wrote(err error) outcome { return s.recordResult(writing, err) }

// committed counts a transaction, and returns its outcome.
func (s *scope) committed(err error) outcome { return s.recordResult(transacting, err) }

// answered counts a read, and reports whether it succeeded.
func (s *scope) answered(err error) bool { return s.recordResult(reading, err) == applied }

// recordResult counts an operation and returns its outcome. It fails the test if the error is not
// documented.
func (s *scope) recordResult(class class, err error) outcome {
	o, kind, known := classify(class, err)
	if !known {
		s.failf("the %s has an error of no known kind: %v", class, err)
	}

	s.tally.count(class, kind)
	switch {
	case o == applied:
		s.progress(s)
	case errors.Is(err, skiff.ErrRejected):
		s.Load.mu.Lock()
		s.refused++
		s.Load.mu.Unlock()
	case isNodeDown(err):
		time.Sleep(retryPause)
	}
	return o
}

// retryPause is how long a client sleeps after an error which means that its node cannot serve.
// Without the pause the client would busy-loop.
const retryPause = 5 * time.Millisecond

// isNodeDown reports whether an error means that the node cannot serve.
func isNodeDown(err error) bool {
	return slices.ContainsFunc(
		[]error{skiff.ErrNotRunning, skiff.ErrFailed, skiff.ErrNodeRemoved, skiff.ErrNodeReplaced, skiff.ErrNotMember},
		func(kind error) bool { return errors.Is(err, kind) })
}
