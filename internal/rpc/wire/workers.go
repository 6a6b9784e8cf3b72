package wire

import (
	"sync"
	"time"
)

// workers is a goroutine pool for the handlers of one connection. Reuse matters because a new
// goroutine must grow its stack, which takes longer than serving a read. A worker exits after
// idleWorker without work, so an idle connection has no workers.
type workers struct {
	wg   *sync.WaitGroup // the connection's WaitGroup
	done <-chan struct{} // closed when the connection fails
	next chan func()     // unbuffered, so only an idle worker receives
}

// idleWorker is how long a worker waits for the next handler.
const idleWorker = 10 * time.Millisecond

// run runs f on an idle or new worker. It does not block.
func (w *workers) run(f func()) {
	select {
	case w.next <- f:
	default:
		w.wg.Go(func() { w.work(f) })
	}
}

// work runs f, and then further handlers until the worker has been idle for idleWorker.
func (w *workers) work(f func()) {
	idle := time.NewTimer(idleWorker)
	defer idle.Stop()
	for {
		f()
		f = nil // the closure can reference a large payload
		idle.Reset(idleWorker)
		select {
		case f = <-w.next:
		case <-idle.C:
			return
		case <-w.done:
			return
		}
	}
}
