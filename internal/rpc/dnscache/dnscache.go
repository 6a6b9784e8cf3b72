// Package dnscache caches DNS lookups for callers whose timeout is shorter than a slow lookup. If
// the first name server is down, each lookup takes 5 s or more.
package dnscache

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"sync"
	"time"
)

const (
	// lookupTimeout allows a resolver to try three servers twice, for 5 s each.
	lookupTimeout = 30 * time.Second

	// freshWait is how long a caller waits for a fresh result before it uses a cached result.
	// Healthy name servers respond faster.
	freshWait = 250 * time.Millisecond

	// retention is how long the result for an unused name is kept.
	retention = time.Hour
)

// Lookups resolves names, with at most one lookup in flight per name. A lookup keeps running after
// its callers have timed out, so that the next caller gets its result. It is safe for concurrent
// use.
type Lookups[T any] struct {
	resolve func(ctx context.Context, name string) (T, error)

	mu    sync.Mutex
	names map[string]*entry[T]
}

// entry is the cached state of one name.
type entry[T any] struct {
	running *lookup[T] // nil if no lookup is in flight
	latest  *lookup[T] // the last successful lookup; nil before the first, and after NXDOMAIN
	used    time.Time
}

// lookup is one DNS lookup. Its result is valid once done is closed.
type lookup[T any] struct {
	done   chan struct{}
	answer T
	err    error
}

// New returns a Lookups that uses resolve, which works like the methods of [net.Resolver].
func New[T any](resolve func(ctx context.Context, name string) (T, error)) *Lookups[T] {
	return &Lookups[T]{resolve: resolve, names: map[string]*entry[T]{}}
}

// Get looks up a name. If the lookup is slow or fails, Get returns the last successful result, if
// any. A "no such host" error is the exception: Get returns it if it arrives in time, and it clears
// the cached result.
func (l *Lookups[T]) Get(ctx context.Context, name string) (T, error) {
	running, latest := l.begin(name)
	var useCached <-chan time.Time
	if latest != nil {
		useCached = time.After(freshWait)
	}

	select {
	case <-running.done:
		if running.err != nil && latest != nil && !isNotFound(running.err) {
			return latest.answer, nil // a temporary failure: use the cached result
		}
		return running.answer, running.err
	case <-useCached:
		return latest.answer, nil
	case <-ctx.Done():
		return *new(T), fmt.Errorf("no name server has answered yet for %s: %w", name, ctx.Err())
	}
}

// begin returns the lookup in flight for name, starting one if needed, and the last successful
// lookup.
func (l *Lookups[T]) begin(name string) (running, latest *lookup[T]) {
	l.mu.Lock()
	defer l.mu.Unlock()
	e := l.names[name]
	if e == nil {
		// Each new name triggers the eviction of names that are no longer used.
		maps.DeleteFunc(l.names, func(_ string, e *entry[T]) bool {
			return e.running == nil && time.Since(e.used) > retention
		})
		e = &entry[T]{}
		l.names[name] = e
	}

	e.used = time.Now()
	if e.running == nil {
		e.running = &lookup[T]{done: make(chan struct{})}
		go l.run(name, e, e.running) // never joined; exits within lookupTimeout
	}
	return e.running, e.latest
}

// run performs the lookup r, and updates the cached result in e.
func (l *Lookups[T]) run(name string, e *entry[T], r *lookup[T]) {
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	r.answer, r.err = l.resolve(ctx, name)

	l.mu.Lock()
	defer l.mu.Unlock()
	e.running = nil
	switch {
	case r.err == nil:
		e.latest = r
	case isNotFound(r.err):
		e.latest = nil
	}
	close(r.done)
}

// isNotFound reports whether a name server replied that the name does not exist.
func isNotFound(err error) bool {
	failed, ok := errors.AsType[*net.DNSError](err)
	return ok && failed.IsNotFound
}
