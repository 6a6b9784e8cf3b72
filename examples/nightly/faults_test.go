package main

import (
	"context"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/skifftest"
)

// The leader is restarted more often than the job is due, as in a service that is deployed daily.
func TestRestartsNeitherSkipNorRepeatANight(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const nights = 10
		db := skifftest.New(t, 3).Client()
		written := make(chan string, 10*nights)

		noon := time.Now().Truncate(night).Add(night + night/2)
		time.Sleep(time.Until(noon))
		for range 3 * nights {
			ctx, cancel := context.WithTimeout(t.Context(), night/3)
			serve(ctx, db, "a", math.MaxInt, written)
			cancel()
		}

		if want := 1 + nights; len(written) != want { // the very first run is due at once
			t.Errorf("the job ran %d times, want %d", len(written), want)
		}
		if took := time.Since(noon); took > nights*night {
			t.Errorf("the replicas ran for %v, want at most %v: each must exit when it is told to", took, nights*night)
		}
	})
}
