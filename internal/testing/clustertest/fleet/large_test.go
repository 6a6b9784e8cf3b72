package fleet_test

import (
	"slices"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// In these fleets the time of Stop is scarce: they have many pods, distant ones, and slow disks.

func oneOf[T any](w *world, choices ...T) T { return choices[w.script.IntN(len(choices))] }

// spreadOut sets a round trip between all pods that the default timeouts support.
func (w *world) spreadOut(roundTrip time.Duration) {
	w.step("the round trip is %v", roundTrip)
	w.setLinks(roundTrip / 2)
	w.run(3*time.Second, nil)
}

// The oldest pods stop first, so the voters are among them.
func TestRandomScaleDownOfDistantPods(t *testing.T) {
	testmode.OnlyDeep(t)
	forSeeds(t, func(w *world) {
		w.order = 0
		s := w.grow(oneOf(w, 50, 60))
		w.spreadOut(oneOf(w, 100*time.Millisecond, 140*time.Millisecond))

		if oneOf(w, false, false, true) {
			w.roll(s)
			w.run(between(w.script, 0, 10*time.Second), nil)
		}
		w.scale(s, 4)
		w.verifyVotesPassedOn(s)
	})
}

// A scale-down stops most standbys, and the voters stop with them. The other pods' disks may stall.
func TestRandomScaleDownOnSlowDisks(t *testing.T) {
	testmode.OnlyDeep(t)
	forSeeds(t, func(w *world) {
		const remaining = 6
		s := w.addStatefulSet(oneOf(w, remaining, 24, 50))
		w.verify()
		w.spreadOut(oneOf(w, time.Millisecond, 40*time.Millisecond))
		sync, stall := oneOf(w, 10*time.Millisecond, 100*time.Millisecond), oneOf(w, 0, 5*time.Second)
		voters, _ := w.voters()

		w.step("syncs take %v, the standbys stall for %v, and the voters stop", sync, stall)
		w.scale(s, remaining)
		w.locked(func() {
			for _, p := range s.where((*pod).active) {
				p.volume.Slow(sync)
				if p.ordinal < remaining && !slices.Contains(voters, p) {
					w.stall(p, stall, sync)
				}
			}
			w.reconcile(s)

			back := time.Now().Add(30 * time.Second) // until then, no restart hides a lost vote
			for _, p := range slices.DeleteFunc(voters, func(p *pod) bool { return !p.active() }) {
				w.downUntil[p.machine], w.downUntil[(p.machine+3)%machines] = back, back // its whole zone
				w.terminate(p)
			}
		})
		w.verifyVotesPassedOn(s)
	})
}

// verifyVotesPassedOn waits for the stopping pods, and checks that none has kept its vote. The policy
// would hide that 20 s later, unless the quorum is lost.
func (w *world) verifyVotesPassedOn(s *workload) {
	w.run(time.Minute, func() bool {
		return len(s.where(func(p *pod) bool { return p.terminating && p.deleted.IsZero() })) == 0
	})

	voters, _ := w.voters()
	live := w.live()
	if len(voters) == 0 || slices.ContainsFunc(voters, func(p *pod) bool { return live[p] == nil }) {
		w.fail("votes", "a pod has stopped with its vote; %s", w.describe())
	}
}

// stall makes the next sync of a pod's volume take d, and the later ones sync. Its calls may fail.
func (w *world) stall(p *pod, d, sync time.Duration) {
	p.partitionedUntil = time.Now().Add(d)
	p.volume.Slow(max(d, sync))
	time.AfterFunc(d/2, func() { p.volume.Slow(sync) })
}
