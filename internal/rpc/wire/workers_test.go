package wire

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// A worker waits briefly for the next handler, but exits immediately when the connection is closed.
func TestWorkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var wg sync.WaitGroup
		done := make(chan struct{})
		w := &workers{wg: &wg, done: done, next: make(chan func())}
		ran := 0
		isIdle := func() bool { // an idle worker runs one more function
			synctest.Wait()
			select {
			case w.next <- func() { ran++ }:
				return true
			default:
				return false
			}
		}

		w.run(func() { ran++ })
		time.Sleep(idleWorker / 2)
		if !isIdle() {
			t.Error("the worker has gone too soon")
		}

		time.Sleep(idleWorker / 2)
		if !isIdle() {
			t.Error("the worker does not wait anew after each handler")
		}

		time.Sleep(idleWorker)
		if isIdle() {
			t.Error("the worker stays")
		}

		var both sync.WaitGroup
		both.Add(2)
		for range 2 {
			w.run(func() { both.Done(); both.Wait() })
		}
		both.Wait() // concurrent handlers get separate workers

		begun := time.Now()
		close(done)
		wg.Wait()
		if waited := time.Since(begun); waited > 0 {
			t.Errorf("the workers have exited after %v, want at once", waited)
		}
		if ran != 3 {
			t.Errorf("%d handlers have run, want 3: the first one, and one each time the worker was idle", ran)
		}
	})
}
