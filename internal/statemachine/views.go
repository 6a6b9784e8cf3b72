package statemachine

import (
	"sync"
	"sync/atomic"

	"github.com/skiffdb/skiff/internal/storage"
)

// viewRequests holds pending requests for a read view at an exact log index. Such views allow
// comparing replicas while writes continue. The machine checks for due requests before each entry.
// It is safe for concurrent use.
type viewRequests struct {
	lowest atomic.Uint64 // the lowest index in waiting; 0 if waiting is empty

	mu      sync.Mutex
	waiting map[chan *storage.Snapshot]uint64 // the requested log index, by reply channel
}

// ViewAt requests a read view of the state at a log index. The channel receives the view when the
// machine has reached the index, or nil if the machine is already past it. Only Apply answers
// requests, so a request for an index that is already applied waits for the next entry. The caller
// must call cancel, and must release a view that it has received.
func (m *Machine) ViewAt(index uint64) (view <-chan *storage.Snapshot, cancel func()) {
	return m.views.add(index)
}

// add registers a request for a snapshot of the state at a log index; see [Machine.ViewAt].
func (v *viewRequests) add(index uint64) (view <-chan *storage.Snapshot, cancel func()) {
	v.mu.Lock()
	defer v.mu.Unlock()
	reply := make(chan *storage.Snapshot, 1)
	if v.waiting == nil {
		v.waiting = map[chan *storage.Snapshot]uint64{}
	}
	v.waiting[reply] = index
	v.updateLowest()
	return reply, func() { v.cancel(reply) }
}

// cancel removes a request, and releases its view if the caller has not received it.
func (v *viewRequests) cancel(reply chan *storage.Snapshot) {
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.waiting, reply)
	v.updateLowest()
	select {
	case view := <-reply: // the caller never received it
		if view != nil {
			view.Release()
		}
	default:
	}
}

// updateLowest recomputes lowest. The caller holds mu.
func (v *viewRequests) updateLowest() {
	lowest := uint64(0)
	for _, index := range v.waiting {
		if lowest == 0 || index < lowest {
			lowest = index
		}
	}
	v.lowest.Store(lowest)
}

// due reports whether a request must be answered before the log entry at index next is applied.
func (v *viewRequests) due(next uint64) bool {
	lowest := v.lowest.Load()
	return lowest != 0 && lowest < next
}

// serve sends a snapshot of store to each request for a log index below next, or nil if the state
// is already past that index. applied is the applied index, and next is the index of the next entry
// to apply.
func (v *viewRequests) serve(store *storage.Store, applied, next uint64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for reply, index := range v.waiting {
		if index >= next {
			continue
		}
		var view *storage.Snapshot
		if index >= applied { // otherwise the state is already past index
			view, _ = store.Snapshot() // on error the caller gets nil, as for a late request
		}
		reply <- view // does not block: the channel is buffered
		delete(v.waiting, reply)
	}
	v.updateLowest()
}
