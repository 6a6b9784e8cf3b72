package limiter

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
)

const took = 10 * time.Millisecond

// run runs operations of 10 ms each, as concurrently as the lane allows, and returns the total
// time.
func run(t *testing.T, l *Lane, operations int) time.Duration {
	t.Helper()
	begun := time.Now()
	var all sync.WaitGroup
	for range operations {
		all.Go(func() {
			end, err := l.Begin(t.Context(), 1, 1)
			if err != nil {
				t.Error(err)
				return
			}
			time.Sleep(took)
			end()
		})
	}
	all.Wait()
	return time.Since(begun)
}

// others simulates a foreground operation every millisecond, until stop is called.
func others(l *Lane) (stop func()) {
	done, stopped := make(chan struct{}), make(chan struct{})
	l.NoteForeground()
	go func() {
		defer close(stopped)
		for {
			select {
			case <-time.After(time.Millisecond):
				l.NoteForeground()
			case <-done:
				return
			}
		}
	}()
	return func() { close(done); <-stopped }
}

// The lane is throttled while there are foreground operations, and runs at full speed without them.
func TestLaneYieldsToForeground(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := NewLane(LaneConfig{Slots: 1, Pause: 9, MaxHold: time.Second, MaxQueued: 1000})
		if d := run(t, l, 100); d != took {
			t.Errorf("without other load: the operations took %v, want no throttling", d)
		}
		time.Sleep(took)
		stop := others(l)
		if d := run(t, l, 100); d < 99*10*took || d > 101*10*took {
			t.Errorf("under load: the operations took %v, want ten times their total run time", d)
		}
		stop()
		if d := run(t, l, 200); d > idleAfter+2*took {
			t.Errorf("after the load stopped: the operations took %v, want throttling to stop after idleAfter", d)
		}
	})
}

// Operations that need few slots run concurrently. An operation that needs more slots than the lane
// has takes all of them.
func TestLaneSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := NewLane(LaneConfig{Slots: 4, Pause: 1, MaxHold: time.Second, MaxQueued: 1000})
		defer others(l)()

		for _, c := range []struct{ places, beside int }{{1, 4}, {2, 2}, {3, 1}, {100, 1}} {
			begun := time.Now()
			var all sync.WaitGroup
			for range 40 {
				all.Go(func() {
					end, err := l.Begin(t.Context(), 1, c.places)
					if err != nil {
						t.Error(err)
						return
					}
					time.Sleep(took)
					end()
				})
			}
			all.Wait()

			if d, want := time.Since(begun), 2*took*time.Duration(40/c.beside); d < want-2*took || d > want+took {
				t.Errorf("with %d slots each: the operations took %v, want %v", c.places, d, want)
			}
			time.Sleep(took)
		}
	})
}

// Operations that have waited for Late are not followed by a pause, so that a long queue drains in
// time.
func TestLaneSkipsPauseAfterLongWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := NewLane(LaneConfig{Slots: 1, Pause: 9, MaxHold: time.Second, MaxQueued: 1000, MaxWait: 20 * took})
		defer others(l)()
		if d := run(t, l, 100); d < 2*10*took+97*took || d > 3*10*took+100*took {
			t.Errorf("the operations took %v, want only two or three to be throttled", d)
		}
	})
}

// A waiter gives up when its context is done, and leaves the lane unchanged.
func TestLaneWaitIsCanceled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := NewLane(LaneConfig{Slots: 1, Pause: 9, MaxHold: time.Second, MaxQueued: 1000})
		defer others(l)()

		end, err := l.Begin(t.Context(), 1, 1)
		require.NoError(t, err)
		time.Sleep(100 * time.Millisecond)
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		if _, err := l.Begin(ctx, 1, 1); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("while another one runs: got %v, want context.DeadlineExceeded", err)
		}

		end()
		ctx, cancel = context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		if _, err := l.Begin(ctx, 1, 1); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("during the pause: got %v, want context.DeadlineExceeded", err)
		}

		if d := run(t, l, 1); d > 10*150*time.Millisecond {
			t.Errorf("the next operation took %v, want at most 1.5s", d)
		}
	})
}

// An operation that never finishes delays the next operation only for a limited time.
func TestStuckOperationInLane(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := NewLane(LaneConfig{Slots: 1, Pause: 9, MaxHold: time.Second, MaxQueued: 1000})
		defer others(l)()
		end, err := l.Begin(t.Context(), 1, 1)
		require.NoError(t, err)
		if d := run(t, l, 1); d != time.Second+took {
			t.Errorf("the next operation took %v, want its run time plus 1s", d)
		}
		end()
	})
}

// The total size of the waiting operations is bounded, because they use memory.
func TestFullLane(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := NewLane(LaneConfig{Slots: 1, Pause: 9, MaxHold: time.Second, MaxQueued: 10})
		defer others(l)()
		end, err := l.Begin(t.Context(), 100, 1)
		require.NoError(t, err)
		var waiting sync.WaitGroup
		waiting.Go(func() {
			if end, err := l.Begin(t.Context(), 100, 1); err != nil {
				t.Errorf("the only waiter was refused: %v", err)
			} else {
				end()
			}
		})
		synctest.Wait()
		if _, err := l.Begin(t.Context(), 1, 1); !errors.Is(err, ErrFull) {
			t.Errorf("beyond the limit: got %v, want ErrFull", err)
		}
		end()
		waiting.Wait()
	})
}
