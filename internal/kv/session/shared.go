package session

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// ErrCallerLeft is the cause of an ErrNotApplied for a [Shared] write. The remaining callers should
// compute the write again.
var ErrCallerLeft = errors.New("one of the callers that share the write has left")

var errLeftNotApplied = errs.WithCause(errs.ErrNotApplied, ErrCallerLeft)

// Shared tracks a write that combines the changes of several callers, such as a table's group
// commit. A caller that stops waiting cannot cancel it, because the others still wait for it. That
// caller calls Leave instead, so that the write cannot follow its next one.
//
// Shared is safe for concurrent use. Its zero value tracks no write yet.
type Shared struct {
	mu     sync.Mutex // taken before Writer.mu
	left   bool       // Leave was called since Reset
	writer *Writer
	write  *pendingWrite // the latest write since Reset, or nil
}

type sharedKey struct{}

// Context returns a context that carries s to the write of keys; see [SharedOf]. Its writes must not
// be concurrent.
func (s *Shared) Context(parent context.Context) context.Context {
	return context.WithValue(parent, sharedKey{}, s)
}

// SharedOf returns the Shared of a context, or nil. Writer does not look it up itself, because the
// same context also writes leases, which other callers use too.
func SharedOf(ctx context.Context) *Shared {
	s, _ := ctx.Value(sharedKey{}).(*Shared)
	return s
}

// Reset declares that the next write has no changes of the callers that have left.
func (s *Shared) Reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.left = false
	s.write = nil
}

// Leave ensures that the shared write takes effect before each write that begins afterwards, or
// fails with ErrCallerLeft. A write that was sent goes on, and fails only if it is overtaken. Leave
// does not wait for the cluster.
func (s *Shared) Leave() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.write != nil && !s.left {
		s.writer.markLeft(s.write)
	}
	s.left = true
}

// enqueueTracked is enqueue, and lets the write's [Shared], if it has one, track it.
func (w *Writer) enqueueTracked(p *pendingWrite) error {
	s := p.Shared
	if s == nil {
		return w.enqueue(p)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.left {
		return errLeftNotApplied
	}

	s.writer = w
	s.write = p
	return w.enqueue(p)
}

// markLeft keeps a write from getting new sequence numbers. If it has one, later commands fence it.
func (w *Writer) markLeft(p *pendingWrite) {
	w.mu.Lock()
	defer w.mu.Unlock()
	p.callerLeft = true

	if g := p.group; g != nil && g.mayBeInLog {
		if index := slices.Index(g.writes, p); index >= 0 {
			w.fence(g, index)
		}
	}
}

// dropLeftWrites fails the writes that markLeft has marked. The group's command must not be in the
// Raft log. The caller holds Writer.mu.
func (g *group) dropLeftWrites() {
	g.writes = slices.DeleteFunc(g.writes, func(p *pendingWrite) bool {
		if p.callerLeft {
			p.done <- result{err: errLeftNotApplied}
		}
		return p.callerLeft
	})
}
