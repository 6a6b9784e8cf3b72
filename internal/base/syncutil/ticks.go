package syncutil

import (
	"context"
	"time"
)

// Every returns an iterator for a range loop that runs once per interval until ctx is done. The
// first iteration runs after one interval. Ticks are dropped while the loop body is busy, as with
// time.Ticker.
func Every(ctx context.Context, interval time.Duration) func(yield func() bool) {
	return func(yield func() bool) {
		ticker := time.NewTicker(interval)
		defer ticker.Stop()
		for {
			select {
			case <-ticker.C:
			case <-ctx.Done():
				return
			}
			if !yield() {
				return
			}
		}
	}
}

// Sleep waits for d, and returns true. It returns false as soon as ctx is done.
func Sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}
