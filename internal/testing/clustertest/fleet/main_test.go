// Package fleet tests Skiff under a simulated Kubernetes, which rolls, scales, drains and crashes
// the pods of a service that embeds it. The network, the volumes and the clock are simulated.
//
// The invariant: graceful stops never cost the quorum while enough healthy standbys run, and never
// fail a call at a ready pod. docs/scaling.md describes the three topologies.
package fleet_test

import (
	"flag"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
)

var (
	firstSeed = flag.Uint64("fleet.seed", 2, "the first seed of each scenario")
	duration  = flag.Duration("fleet.duration", 0, "real time for which each scenario tries further seeds")
	logLevel  = flag.Int("fleet.log", 0, "1 prints the orchestrator's actions, and 2 adds the nodes' logs")
)

func TestMain(m *testing.M) { clustertest.Main(m) }

// forSeeds runs a scenario, and then verifies the members and the data.
func forSeeds(t *testing.T, scenario func(w *world)) {
	t.Parallel()
	for seed, begun := *firstSeed, time.Now(); seed == *firstSeed || time.Since(begun) < *duration; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, seed)
				defer w.close()
				scenario(w)
				w.verify()
			})
		})
	}
}

// inWorld runs a test without TLS and with long logs.
func inWorld(t *testing.T, test func(t *testing.T, w *world)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3)
		defer w.close()
		test(t, w)
	})
}
