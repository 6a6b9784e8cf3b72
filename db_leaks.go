package skiff

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// reapInterval is the interval at which leaks found by the garbage collector are released.
const reapInterval = 2 * time.Second

// leakTracker releases the iterators, snapshots and transactions that callers of a node or client
// have dropped without releasing them. It corresponds to goleveldb's finalizers.
//
// A runtime cleanup only queues the leak; the release happens on another goroutine. A release can
// block, and it uses timers and channels, which the runtime's cleanup goroutine must not touch if
// they belong to a synctest bubble.
type leakTracker struct {
	warn       func(err error, msg string, args ...any)
	background func(func(context.Context)) // starts a goroutine; see newSharedState
	startOnce  sync.Once                   // the first guard starts reapPeriodically
	warned     atomic.Bool

	// dropped is allocated separately, and is all that cleanups refer to. The runtime retains a
	// cleanup until it has run, so a reference to the tracker would keep a stopped node in memory.
	dropped *droppedIDs

	mu     sync.Mutex
	lastID uint64
	open   map[uint64]leak // the guarded objects, by guard ID
}

// leak describes a guarded object: its description for the warning, and how to release it.
type leak struct {
	what    string
	release func()
}

// droppedIDs queues the IDs of guards whose holders have been garbage collected.
type droppedIDs struct {
	mu  sync.Mutex
	ids []uint64
}

func (d *droppedIDs) add(id uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.ids = append(d.ids, id)
}

func (d *droppedIDs) take() (ids []uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	ids, d.ids = d.ids, nil
	return ids
}

// leakGuard is the registration of one object with a leakTracker. The zero value guards nothing.
type leakGuard struct {
	leaks   *leakTracker
	id      uint64
	cleanup runtime.Cleanup
}

// guardAgainstLeak arranges for release to be called once holder is unreachable, unless the guard
// is stopped first. release must not refer to holder. what describes the object in the warning.
func guardAgainstLeak[T any](l *leakTracker, holder *T, what string, release func()) leakGuard {
	l.startOnce.Do(func() {
		l.dropped = new(droppedIDs)
		l.open = map[uint64]leak{}
		l.background(l.reapPeriodically)
	})
	l.reap() // keeps leaks from exhausting a client's view limit between two ticks

	l.mu.Lock()
	l.lastID++
	id := l.lastID
	l.open[id] = leak{what, release}
	l.mu.Unlock()

	return leakGuard{leaks: l, id: id, cleanup: runtime.AddCleanup(holder, l.dropped.add, id)}
}

// stop unregisters the object, because its owner is releasing it.
func (g *leakGuard) stop() {
	if g.leaks != nil {
		g.cleanup.Stop()
		g.leaks.remove(g.id)
	}
}

// remove unregisters a guarded object. open is false if it was already unregistered.
func (l *leakTracker) remove(id uint64) (entry leak, open bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	entry, open = l.open[id]
	delete(l.open, id)
	return entry, open
}

func (l *leakTracker) reapPeriodically(ctx context.Context) {
	for range syncutil.Every(ctx, reapInterval) {
		l.reap()
	}
}

// reap releases the guarded objects that have been garbage collected. It warns about the first leak
// only.
func (l *leakTracker) reap() {
	for _, id := range l.dropped.take() {
		entry, open := l.remove(id)
		if !open {
			continue
		}

		entry.release()
		if !l.warned.Swap(true) {
			l.warn(fmt.Errorf("%s was garbage collected while it was open. Until then it pins memory and old data on disk; "+
				"call Release, or Commit or Discard", entry.what), "missing Release")
		}
	}
}
