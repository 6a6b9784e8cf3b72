package fleet_test

import (
	"slices"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// These fleets have standbys that differ from the voters. Each voter restarts within ReplaceAfter.

// addStandbys adds two pods of s to the StatefulSet "web", and waits until they could vote.
func (w *world) addStandbys(s *workload) {
	s.replicas, s.surge, s.unavailable = 2, fixed(1), fixed(1)
	s.options = func() skiff.Options { return skiff.Options{Join: podNames("web", 3), LeaveOnStop: true} }
	w.add(s)
	w.settle()
	w.run(30*time.Second, nil)
}

// rollKeepingVotes rolls s twice. After each rollout, it must have at least that many votes.
func (w *world) rollKeepingVotes(s *workload, votes int) {
	w.locked(func() { w.lag = time.Second }) // so that a pod is back in time
	for range 2 {
		w.roll(s)
		w.verify()
		w.run(30*time.Second, nil)
		voters, _ := w.voters()
		if kept := len(slices.DeleteFunc(voters, func(p *pod) bool { return p.set != s })); kept < votes {
			w.fail("votes", "%s has %d votes, want %d", s.name, kept, votes)
		}
	}
}

func TestRandomRestartsKeepTheMajorityInThePreferredRegion(t *testing.T) {
	testmode.OnlyFull(t)
	forSeeds(t, func(w *world) {
		w.policy.Prefer = []string{"eu"}
		near := w.addStatefulSet(3)
		near.region = "eu"
		w.verify()
		w.addStandbys(&workload{name: "far", region: "us", stateful: true})
		w.rollKeepingVotes(near, 2)
	})
}

func TestRandomRestartsKeepTheVotesOnDisks(t *testing.T) {
	testmode.OnlyFull(t)
	forSeeds(t, func(w *world) {
		disks := w.addStatefulSet(3)
		w.verify()
		w.addStandbys(&workload{name: "memory"})
		disks.unavailable, disks.ungated = fixed(1+w.script.IntN(3)), false
		w.rollKeepingVotes(disks, 3)
	})
}
