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
type held[V any] struct {
	limit   int
	timeout time.Duration
	release func(V)

	mu     sync.Mutex
	closed bool
	byID   map[uint64]*entry[V]
}

// entry is a view or a watch. Its mutable fields are guarded by registry.mu.
type entry[V any] struct {
	view    V
	ended   bool        // the ID stays in use until the client closes it
	readers int         // reads in progress
	unread  *time.Timer // expires the entry; stopped during reads
	until   time.Time   // rechecked by the timer, which may have fired just before a read
}

// newRegistry returns a registry for at most limit entries. It calls release when an entry is
// closed or expires.
func newHeld[V any](limit int, timeout time.Duration, release func(V)) *held[V] {
	return &held[V]{limit: limit, timeout: timeout, release: release, byID: map[uint64]*entry[V]{}}
}

// add registers a value. After an error, the caller must release the value. add fails if ctx is
// done: either the node is stopping, or the client has cancelled the request and may already have
// asked to close the ID.
func (s *held[V]) add(ctx context.Context, id uint64, view V) error {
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
	h := &entry[V]{view: view, until: time.Now().Add(s.timeout)}
	h.unread = time.AfterFunc(s.timeout, func() { s.expire(h) })
	s.byID[id] = h
	return nil
}

// evictIdle removes the least recently read entry if the registry is full, and that entry has not
// been read for longer than idle.
func (s *held[V]) makeRoom(idle time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.byID) < s.limit {
		return
	}
	var oldest uint64
	var found *entry[V]
	for id, h := range s.byID {
		if h.readers == 0 && (found == nil || h.until.Before(found.until)) {
			oldest, found = id, h
		}
	}
	if found != nil && time.Until(found.until) < s.timeout-idle {
		s.end(found)
		delete(s.byID, oldest)
	}
}

// expire releases an entry, unless it has been read since the timer was set.
func (s *held[V]) expire(h *entry[V]) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h.readers == 0 && !time.Now().Before(h.until) {
		s.end(h)
	}
}

// read calls fn with an entry's value. The entry does not expire during the call.
func (s *held[V]) read(id uint64, fn func(V) error) error {
	h, err := s.beginRead(id)
	if err != nil {
		return err
	}
	defer s.endRead(h)
	return fn(h.view)
}

func (s *held[V]) beginRead(id uint64) (*entry[V], error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.byID[id]
	switch {
	case h == nil:
		return nil, errUnknown
	case h.ended:
		return nil, fmt.Errorf("%w: it was idle for %v", errs.ErrViewLost, s.timeout)
	}
	h.readers++
	h.unread.Stop()
	return h, nil
}

func (s *held[V]) endRead(h *entry[V]) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h.readers--; h.readers == 0 && !h.ended {
		h.until = time.Now().Add(s.timeout)
		h.unread.Reset(s.timeout)
	}
}

// close releases and removes an entry, if it exists.
func (s *held[V]) close(id uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h := s.byID[id]; h != nil {
		s.end(h)
		delete(s.byID, id)
	}
}

// any reports whether any entry is still open.
func (s *held[V]) any() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, h := range s.byID {
		if !h.ended {
			return true
		}
	}
	return false
}

// closeAll releases all entries when the connection is closed. Later calls of add fail.
func (s *held[V]) closeAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	for _, h := range s.byID {
		s.end(h)
	}
}

func (s *held[V]) end(h *entry[V]) {
	h.unread.Stop()
	if !h.ended {
		h.ended = true
		s.release(h.view)
	}
}
