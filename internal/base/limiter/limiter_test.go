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

// Operations start in FIFO order, and do not time out as long as other operations finish.
func TestOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(1, time.Second)

		var order []int
		var all sync.WaitGroup
		for i := range 50 {
			all.Go(func() {
				ticket, err := l.Begin(t.Context(), 1, nil)
				if err != nil {
					t.Errorf("number %d: %v", i, err)
					return
				}
				order = append(order, i)
				time.Sleep(900 * time.Millisecond)
				l.End(ticket, true)
			})
			synctest.Wait()
		}
		all.Wait()

		for i, got := range order {
			if i != got {
				t.Fatalf("the order is %v, want FIFO", order)
			}
		}
		if l.Ended() != 50 {
			t.Errorf("Ended() = %d, want 50", l.Ended())
		}
	})
}

// Idle waits for the running operation, and for the one that takes over its slot.
func TestIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(1, time.Minute)
		<-l.Idle()
		for range 2 {
			go func() {
				ticket, err := l.Begin(t.Context(), 1, nil)
				if err != nil {
					t.Error(err)
				}
				time.Sleep(time.Second)
				l.End(ticket, true)
			}()
		}
		synctest.Wait()
		begun := time.Now()
		<-l.Idle()
		if took := time.Since(begun); took != 2*time.Second {
			t.Errorf("idle after %v, want 2s", took)
		}
	})
}

func TestStuckCallDoesNotBlockOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(1, time.Second)
		ticket, err := l.Begin(t.Context(), 1, nil)
		require.NoError(t, err)
		begun := time.Now()
		if _, err := l.Begin(t.Context(), 1, nil); !errors.Is(err, ErrStuck) || time.Since(begun) != time.Second {
			t.Errorf("got %v after %v, want ErrStuck after 1s", err, time.Since(begun))
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if _, err := l.Begin(ctx, 1, nil); !errors.Is(err, context.DeadlineExceeded) {
			t.Error(err)
		}
		l.End(ticket, true)
		if _, err := l.Begin(t.Context(), 1, nil); err != nil {
			t.Error(err)
		}
	})
}

func TestPauseHoldsBackNewOperations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(10, time.Minute)
		running, _ := l.Begin(t.Context(), 1, nil)
		resume := l.Pause()
		time.AfterFunc(time.Second, func() { l.End(running, true) })
		go func() {
			<-l.Idle()
			time.Sleep(time.Second)
			resume()
		}()
		begun := time.Now()
		if _, err := l.Begin(t.Context(), 1, nil); err != nil || time.Since(begun) != 2*time.Second {
			t.Errorf("got %v after %v, want a start after 2s", err, time.Since(begun))
		}
	})
}
