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
	errFull      = errors.New("the registry is full or closed")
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
func (s *registry[V]) add(ctx context.Context, id uint64, value V) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case ctx.Err() != nil:
		return errs.ContextError(ctx) // the client fails over if the node is stopping
	case s.byID[id] != nil:
		return errDuplicate
	case s.closed || len(s.byID) >= s.limit:
		return errFull
	}
	e := &entry[V]{value: value, expiry: time.Now().Add(s.timeout)} // no grace: it takes minutes
	e.idleTimer = time.AfterFunc(s.timeout, func() { s.expire(e) })
	s.byID[id] = e
	return nil
}

// evictIdle removes the least recently read entry if the registry is full, and that entry has not
// been read for longer than maxIdle.
func (s *registry[V]) evictIdle(maxIdle time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.byID) < s.limit {
		return
	}
	var oldestID uint64
	var oldest *entry[V]
	for id, e := range s.byID {
		if e.readers == 0 && (oldest == nil || e.expiry.Before(oldest.expiry)) {
			oldestID = id
			oldest = e
		}
	}
	if oldest == nil {
		return
	}
	if idleFor := s.timeout - time.Until(oldest.expiry); idleFor > maxIdle {
		s.releaseEntry(oldest)
		delete(s.byID, oldestID)
	}
}

// expire releases an entry, unless it has been read since the timer was set.
func (s *registry[V]) expire(e *entry[V]) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e.readers == 0 && !time.Now().Before(e.expiry) {
		s.releaseEntry(e)
	}
}

// read calls fn with an entry's value. The entry does not expire during the call.
func (s *registry[V]) read(id uint64, fn func(V) error) error {
	e, err := s.beginRead(id)
	if err != nil {
		return err
	}
	defer s.endRead(e)
	return fn(e.value)
}

// touch reports whether an entry is open. If so, it restarts the entry's idle timeout.
func (s *registry[V]) touch(id uint64) bool {
	e, err := s.beginRead(id)
	if err != nil {
		return false
	}
	s.endRead(e)
	return true
}

// beginRead returns an open entry, and keeps it from expiring until endRead is called.
func (s *registry[V]) beginRead(id uint64) (*entry[V], error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.byID[id]
	switch {
	case e == nil:
		return nil, errUnknown
	case e.released:
		return nil, fmt.Errorf("%w: it was idle for %v", errs.ErrViewLost, s.timeout)
	}
	e.readers++
	e.idleTimer.Stop()
	return e, nil
}

// endRead undoes beginRead, and restarts the idle timeout after the last reader.
func (s *registry[V]) endRead(e *entry[V]) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e.readers--
	if e.readers == 0 && !e.released {
		e.expiry = time.Now().Add(s.timeout) // no grace: as above
		e.idleTimer.Reset(s.timeout)
	}
}

// close releases and removes an entry, if it exists.
func (s *registry[V]) close(id uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.byID[id]; e != nil {
		s.releaseEntry(e)
		delete(s.byID, id)
	}
}

// hasOpen reports whether any entry is still open.
func (s *registry[V]) hasOpen() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range s.byID {
		if !e.released {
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
	for _, e := range s.byID {
		s.releaseEntry(e)
	}
}

// releaseEntry releases an entry's value, at most once. The entry stays in byID. The caller holds
// mu.
func (s *registry[V]) releaseEntry(e *entry[V]) {
	e.idleTimer.Stop()
	if !e.released {
		e.released = true
		s.release(e.value)
	}
}
