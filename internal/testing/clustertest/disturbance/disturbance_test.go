// Package disturbance checks on random workloads that no limit sustains itself: a load that the
// cluster served before a stall, an election or an overload is served again after it.
//
// It uses only Skiff's public API, so that it also compiles in the trees of released versions.
package disturbance_test

import (
	"flag"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

var (
	firstSeed = flag.Uint64("disturbance.seed", 0,
		"run this seed, and the following ones for -disturbance.duration (default: a fixed sample)")
	duration = flag.Duration("disturbance.duration", 0, "for how long to run further seeds")
	baseline = flag.String("disturbance.baseline", "", "also run each seed at this `commit`, and fail the cases that have become worse")
)

// sample lists the seeds that the gate runs. The first two are known to provoke such a limit.
var sample = []uint64{168, 245, 1}

const maxFailed = 0.01

func TestMain(m *testing.M) { clustertest.Main(m) }

func seeds(yield func(uint64) bool) {
	if *firstSeed != 0 {
		for seed, begun := *firstSeed, time.Now(); yield(seed) && time.Since(begun) < *duration; seed++ {
		}
		return
	}
	for _, seed := range sample {
		if !yield(seed) {
			return
		}
	}
}

func TestLoadIsServedAgain(t *testing.T) {
	testmode.OnlyFull(t)
	if testmode.Race && *firstSeed == 0 {
		t.Skip("takes minutes with the race detector")
	}
	older := buildBaseline(t)
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			s, compare := draw(seed), older.start(t, seed)
			var got outcome
			synctest.Test(t, func(t *testing.T) { got = run(t, s) })
			t.Logf("%v: %v", s, got)
			if !(got.Before <= maxFailed && got.After <= maxFailed) { // also without any calls
				t.Errorf("want at most 1%% to fail; repeat with -disturbance.seed %d; the last error: %s", seed, got.LastError)
			}
			compare(got)
		})
	}
}
