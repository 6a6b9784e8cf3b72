package session

import (
	"fmt"
	"sync"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/limiter"
	"github.com/skiffdb/skiff/internal/statemachine/access"
)

// Writers is an LRU cache of a node's writers, one per caller. Each caller needs its own writer and
// session, because a command is authorized for a single caller. It is safe for concurrent use.
type Writers struct {
	newWriter func(access.Caller) *Writer

	mu          sync.Mutex
	closeReason error
	byCaller    map[access.Caller]*lruWriter
	useCount    uint64         // number of successful calls of Of; the clock for the LRU order
	retired     sync.WaitGroup // evicted writers that are closing their sessions
}

// lruWriter is a writer with the value of Writers.useCount at its last use.
type lruWriter struct {
	*Writer
	lastUse uint64
}

// maxWriters limits the size of one Writers cache.
const maxWriters = 1024

// NewWriters returns an empty cache, which calls newWriter to create a caller's writer.
func NewWriters(newWriter func(access.Caller) *Writer) *Writers {
	return &Writers{newWriter: newWriter, byCaller: map[access.Caller]*lruWriter{}}
}

// Of returns the writer of a caller, and creates it if necessary. If the cache is full, Of evicts
// the least recently used idle writer. If no writer is idle, the error is ErrTooManyWriters.
func (w *Writers) Of(c access.Caller) (*Writer, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	cached := w.byCaller[c]
	switch {
	case cached != nil:
	case w.closeReason != nil:
		return nil, errs.WithCause(errs.ErrNotApplied, w.closeReason)
	case len(w.byCaller) >= maxWriters && !w.evictIdle():
		return nil, errs.WithCause(errs.ErrNotApplied,
			fmt.Errorf("%w: this node already has writes in flight for %d roles", errs.ErrTooManyWriters, maxWriters))
	default:
		cached = &lruWriter{Writer: w.newWriter(c)}
		w.byCaller[c] = cached
	}
	w.useCount++
	cached.lastUse = w.useCount
	return cached.Writer, nil
}

// evictIdle evicts the least recently used idle writer, and reports whether there was one. It
// closes only that writer's session (see [Writer.Retire]). The writer stays usable, because a
// caller may have just received it from Of.
func (w *Writers) evictIdle() bool {
	var oldestCaller access.Caller
	var oldest *lruWriter
	for c, cached := range w.byCaller {
		if (oldest == nil || cached.lastUse < oldest.lastUse) && cached.Idle() {
			oldestCaller = c
			oldest = cached
		}
	}
	if oldest == nil {
		return false
	}
	delete(w.byCaller, oldestCaller)
	w.retired.Go(oldest.Retire)
	return true
}

// Load returns the highest load among the writers.
func (w *Writers) Load() (highest limiter.Load) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, cached := range w.byCaller {
		highest = max(highest, cached.Load())
	}
	return highest
}

// Close closes all writers. Their context must be canceled first.
func (w *Writers) Close(reason error) {
	w.mu.Lock()
	w.closeReason = reason
	all := w.byCaller
	w.mu.Unlock()
	for _, cached := range all {
		cached.Close(reason)
	}
	w.retired.Wait()
}
