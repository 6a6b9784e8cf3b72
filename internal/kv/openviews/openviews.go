// Package openviews tracks open read views, which are snapshots and iterators. An open view pins on
// disk all data that was overwritten since it was opened, so the oldest view matters most.
package openviews

import (
	"container/list"
	"sync"
	"time"
)

// Set holds the open views of one kind of caller, such as remote clients. The zero value is empty.
// It is safe for concurrent use.
type Set struct {
	mu   sync.Mutex
	open list.List // of *View, the oldest first
}

// View is a reference-counted entry for an open snapshot and its iterators. It is safe for
// concurrent use.
type View struct {
	set     *Set
	opened  time.Time
	element *list.Element
	refs    int // guarded by set.mu
}

// Open adds a view with one reference.
func (s *Set) Open() *View {
	v := &View{set: s, refs: 1}
	s.mu.Lock()
	defer s.mu.Unlock()
	v.opened = time.Now() // under the lock, so that the list is in order
	v.element = s.open.PushBack(v)
	return v
}

// Use adds a reference, for example for an iterator, which can outlive its snapshot.
func (v *View) Use() {
	v.set.mu.Lock()
	defer v.set.mu.Unlock()
	v.refs++
	if v.refs == 1 { // the view had been closed; it counts as the oldest
		v.element = v.set.open.PushFront(v)
	}
}

// Release drops a reference. The last call removes the view from its set.
func (v *View) Release() {
	v.set.mu.Lock()
	defer v.set.mu.Unlock()
	v.refs--
	if v.refs == 0 {
		v.set.open.Remove(v.element)
	}
}

// Stats returns the number of open views, and the age of the oldest view.
func (s *Set) Stats() (open int, oldest time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if first := s.open.Front(); first != nil {
		oldest = time.Since(first.Value.(*View).opened)
	}
	return s.open.Len(), oldest
}

// HasYoungerThan reports whether an open view was opened less than age ago.
func (s *Set) HasYoungerThan(age time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	last := s.open.Back()
	return last != nil && time.Since(last.Value.(*View).opened) < age
}
