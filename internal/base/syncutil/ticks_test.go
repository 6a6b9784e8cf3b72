package syncutil

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestEvery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second+1)
		defer cancel()
		start, runs := time.Now(), 0
		for range Every(ctx, time.Second) {
			if runs++; runs == 2 {
				time.Sleep(1500 * time.Millisecond)
			}
		}
		if runs != 5 || time.Since(start) != 5*time.Second+1 {
			t.Errorf("%d runs in %v, want 5 in %v", runs, time.Since(start), 5*time.Second+1)
		}
		for range Every(t.Context(), time.Second) {
			break
		}
	})
}

func TestSleep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		start := time.Now()
		if !Sleep(ctx, time.Second) || time.Since(start) != time.Second {
			t.Errorf("a sleep of 1s took %v, or was reported as canceled", time.Since(start))
		}
		if Sleep(ctx, time.Hour) || time.Since(start) != 3*time.Second {
			t.Errorf("a sleep beyond the deadline returned after %v, want 3s and a report that it was canceled",
				time.Since(start))
		}
	})
}
