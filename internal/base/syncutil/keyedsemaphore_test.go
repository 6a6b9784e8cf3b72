package syncutil

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestBusyKeyDoesNotBlockABurstOnAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const shared, reserve, reservePerKey = 8, 4, 2
		s := NewKeyedSemaphore(shared, reserve, reservePerKey)
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)

		var busy, burst sync.WaitGroup
		var running atomic.Int64
		for range 100 {
			busy.Go(func() { s.Do(ctx, "busy", func() { running.Add(1); <-ctx.Done() }) })
		}
		synctest.Wait()
		if running.Load() != shared+reservePerKey {
			t.Errorf("got %d concurrent calls, want %d", running.Load(), shared+reservePerKey)
		}

		begun := time.Now()
		for range 5 * reservePerKey {
			burst.Go(func() { s.Do(ctx, "other", func() { time.Sleep(time.Second) }) })
		}
		burst.Wait()
		if time.Since(begun) != 5*time.Second {
			t.Errorf("the burst took %v, want five rounds of a second", time.Since(begun))
		}

		cancel()
		busy.Wait()
		if len(s.keys)+len(s.shared)+len(s.reserve) > 0 {
			t.Errorf("%d keys and %d slots remain, want none", len(s.keys), len(s.shared)+len(s.reserve))
		}
	})
}
