package latency

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestSampleCountsPauseByItsLength(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pauseEnds := time.Now().Add(3 * time.Second)
		got := Sample(t.Context(), 5, time.Second, func() time.Duration {
			wait := max(time.Until(pauseEnds), 0)
			time.Sleep(wait)
			return wait
		})
		if want := (Samples{0, 0, time.Second, 2 * time.Second, 3 * time.Second}); !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

func TestCanceledSampleIsNeverFast(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if got := Sample(ctx, 3, time.Hour, func() time.Duration { return 0 }); got.Quantile(0.5) != Never {
		t.Errorf("got %v, want a median of Never", got)
	}
}

func TestSearch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Search
		for _, phase := range []struct {
			name     string
			latency  time.Duration
			seconds  int
			attempts int
		}{
			{"fast", Margin - 1, 10, 0},
			{"slow: each second at first", 2 * Margin, 10, 10},
			{"then with doubling pauses", 2 * Margin, 590, 11},
			{"then with the longest pause", 3 * Margin, 3000, 10},
			{"twice as slow", 5 * Margin, 10, 10},
			{"pauses again", 5 * Margin, 590, 11},
			{"a short calm", 0, 5, 0},
			{"changes nothing", 5 * Margin, 10, 0},
			{"much less slow", 2 * Margin, 20, 0},
			{"as slow as before", 5 * Margin, 10, 10},
			{"a long calm", 0, 11, 0},
			{"starts anew", 2 * Margin, 10, 10},
		} {
			attempts := 0
			for range phase.seconds {
				if s.Due(phase.latency) {
					attempts++
				}
				time.Sleep(time.Second)
			}
			if attempts != phase.attempts {
				t.Errorf("%s: got %d attempts, want %d", phase.name, attempts, phase.attempts)
			}
		}
	})
}
