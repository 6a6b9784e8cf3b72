package server

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// Errors of registry, in addition to errs.ErrViewLost.
var (
	errUnknown   = errors.New("no such view")
	errDuplicate = errors.New("a view with this id is open")
)

// registry holds the views, or the watches, of one client connection, under IDs that the client
// chooses. An entry expires if it is not read for a timeout, because an open view keeps overwritten
// data on disk. It is safe for concurrent use.
type registry[V any] struct {
	limit   int
	timeout time.Duration
	release func(V)

	mu     sync.Mutex
	closed bool
	byID   map[uint64]*entry[V]
}

// entry is a view or a watch. Its mutable fields are guarded by registry.mu.
type entry[V any] struct {
	value     V
	released  bool        // the ID stays in use until the client closes it
	readers   int         // reads in progress
	idleTimer *time.Timer // expires the entry; stopped during reads
	expiry    time.Time   // rechecked by the timer, which may have fired just before a read
}

// newRegistry returns a registry for at most limit entries. It calls release when an entry is
// closed or expires.
func newRegistry[V any](limit int, timeout time.Duration, release func(V)) *registry[V] {
	return &registry[V]{limit: limit, timeout: timeout, release: release, byID: map[uint64]*entry[V]{}}
}

// add registers a value. After an error, the caller must release the value. add fails if ctx is
// done: either the node is stopping, or the client has cancelled the request and may already have
// asked to close the ID.
func (s *registry[V]) add(ctx context.Context, id uint64, view V) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case ctx.Err() != nil:
		return errs.ContextError(ctx) // the client fails over if the node is stopping
	case s.byID[id] != nil:
		return errDuplicate
	case s.closed || len(s.byID) >= s.limit:
		// ErrRejected keeps the client from treating this as a node failure and failing over.
		return fmt.Errorf("%w: %w: a client may have %d snapshots and iterators open", errs.ErrRejected, errs.ErrViewLost, s.limit)
	}
	h := &entry[V]{value: view, expiry: time.Now().Add(s.timeout)}
	h.idleTimer = time.AfterFunc(s.timeout, func() { s.expire(h) })
	s.byID[id] = h
	return nil
}

// evictIdle removes the least recently read entry if the registry is full, and that entry has not
// been read for longer than idle.
func (s *registry[V]) evictIdle(idle time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.byID) < s.limit {
		return
	}
	var oldest uint64
	var found *entry[V]
	for id, h := range s.byID {
		if h.readers == 0 && (found == nil || h.expiry.Before(found.expiry)) {
			oldest, found = id, h
		}
	}
	if found != nil && time.Until(found.expiry) < s.timeout-idle {
		s.releaseEntry(found)
		delete(s.byID, oldest)
	}
}

// expire releases an entry, unless it has been read since the timer was set.
func (s *registry[V]) expire(h *entry[V]) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h.readers == 0 && !time.Now().Before(h.expiry) {
		s.releaseEntry(h)
	}
}

// read calls fn with an entry's value. The entry does not expire during the call.
func (s *registry[V]) read(id uint64, fn func(V) error) error {
	h, err := s.beginRead(id)
	if err != nil {
		return err
	}
	defer s.endRead(h)
	return fn(h.value)
}

func (s *registry[V]) beginRead(id uint64) (*entry[V], error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.byID[id]
	switch {
	case h == nil:
		return nil, errUnknown
	case h.released:
		return nil, fmt.Errorf("%w: it was idle for %v", errs.ErrViewLost, s.timeout)
	}
	h.readers++
	h.idleTimer.Stop()
	return h, nil
}

func (s *registry[V]) endRead(h *entry[V]) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h.readers--; h.readers == 0 && !h.released {
		h.expiry = time.Now().Add(s.timeout)
		h.idleTimer.Reset(s.timeout)
	}
}

// close releases and removes an entry, if it exists.
func (s *registry[V]) close(id uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h := s.byID[id]; h != nil {
		s.releaseEntry(h)
		delete(s.byID, id)
	}
}

// any reports whether any entry is still open.
func (s *registry[V]) any() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, h := range s.byID {
		if !h.released {
			return true
		}
	}
	return false
}

// closeAll releases all entries when the connection is closed. Later calls of add fail.
func (s *registry[V]) closeAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	for _, h := range s.byID {
		s.releaseEntry(h)
	}
}

func (s *registry[V]) releaseEntry(h *entry[V]) {
	h.idleTimer.Stop()
	if !h.released {
		h.released = true
		s.release(h.value)
	}
}
