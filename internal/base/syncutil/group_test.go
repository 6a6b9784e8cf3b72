package syncutil_test

import (
	"sync"
	"sync/atomic"
	"testing"

	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// Callers start goroutines continuously while the owner calls Wait. No goroutine runs after Wait
// has returned.
func TestGoDuringWait(t *testing.T) {
	for range 1000 {
		var g syncutil.Group
		var running atomic.Int64
		var callers sync.WaitGroup
		for range 4 {
			callers.Go(func() {
				for g.Go(func() { running.Add(1); running.Add(-1) }) {
				}
			})
		}
		g.Wait()
		if n := running.Load(); n != 0 {
			t.Fatalf("%d run after Wait, want 0", n)
		}
		callers.Wait()
		g.Wait()
		if g.Go(func() { t.Error("started after Wait") }) {
			t.Error("Go said that it has started after Wait")
		}
	}
}
