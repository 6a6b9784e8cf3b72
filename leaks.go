package skiff

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skiffdb/skiff/internal/ticks"
)

// reapEvery is the longest time for which a leak stays open after the garbage collector found it.
const reapEvery = 2 * time.Second

// leaks releases the iterators, snapshots and transactions of a node or client that callers have
// dropped without releasing them, as goleveldb's finalizers do.
//
// A cleanup only queues the leak. The release can block, and it uses timers and channels, which the
// runtime's goroutine must not touch if they belong to a bubble of testing/synctest.
type leaks struct {
	warn       func(err error, msg string, args ...any)
	background func(func(context.Context))
	start      sync.Once
	warned     atomic.Bool

	mu    sync.Mutex
	found []leak
}

type leak struct {
	what    string
	release func()
}

// guard is the registration of one cleanup. Its zero value has none.
type guard struct{ cleanup runtime.Cleanup }

func (g *guard) stop() { g.cleanup.Stop() }

// guardAgainstLeak calls release after holder has become unreachable, unless the guard is stopped
// before. release must not refer to holder.
func guardAgainstLeak[T any](l *leaks, holder *T, what string, release func()) guard {
	l.start.Do(func() { l.background(l.run) })
	l.reap() // so that a client's leaks do not use up its limit between two ticks
	return guard{runtime.AddCleanup(holder, l.add, leak{what, release})}
}

func (l *leaks) add(one leak) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.found = append(l.found, one)
}

func (l *leaks) run(ctx context.Context) {
	for range ticks.Every(ctx, reapEvery) {
		l.reap()
	}
}

func (l *leaks) reap() {
	l.mu.Lock()
	found := l.found
	l.found = nil
	l.mu.Unlock()
	for _, one := range found {
		one.release()
	}
	if len(found) > 0 && !l.warned.Swap(true) {
		l.warn(fmt.Errorf("%s was garbage collected while it was open. Until then it pins memory and old data on disk; "+
			"call Release, or Commit or Discard", found[0].what), "missing Release")
	}
}
