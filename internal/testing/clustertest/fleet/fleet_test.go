package fleet_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func TestRandomReplicas(t *testing.T) {
	testmode.OnlyFull(t)
	forSeeds(t, func(w *world) {
		s := w.addReplicas(w.size(1))
		if w.settle() {
			w.shake(s, 1, true)
		}
	})
}

func TestRandomStatefulSet(t *testing.T) {
	testmode.OnlyFull(t)
	forSeeds(t, func(w *world) {
		w.policy.Voters = 3 + 2*w.script.IntN(2)
		s := w.addStatefulSet(w.size(w.policy.Voters + 1))
		w.step("%d voters, %d pods", w.policy.Voters, s.replicas)
		if w.settle() {
			w.shake(s, w.policy.Voters+1, true)
		}
	})
}

func TestRandomDeployment(t *testing.T) {
	testmode.OnlyFull(t)
	forSeeds(t, func(w *world) {
		s := w.addDeployment(w.size(3), 0)
		w.step("%d pods", s.replicas)
		if w.settle() {
			w.shake(s, 3, false)
		}
	})
}

// The minimal cases.

// grow starts a Deployment of n pods, whose oldest three vote.
func (w *world) grow(n int) *workload {
	s := w.addDeployment(3, 3)
	w.settle()
	w.scale(s, n)
	w.verify()
	return s
}

func (w *world) terminateOne(pods []*pod) {
	w.locked(func() {
		if i := slices.IndexFunc(pods, (*pod).runs); i >= 0 {
			w.terminate(pods[i])
		}
	})
}

// loseVoter fails the last of the running voters.
func (w *world) loseVoter() {
	voters, _ := w.voters()
	w.step("one of %d voters is lost", len(voters))
	w.locked(func() {
		voters = slices.DeleteFunc(voters, func(p *pod) bool { return !p.runs() })
		if len(voters) > 0 {
			w.lose(voters[len(voters)-1], 70*time.Second)
		}
	})
}

// The voters stop at the same moment. Three seconds later, one pod fails.
func TestVotersThatStopTogetherPassOnAllVotes(t *testing.T) {
	testmode.OnlyFull(t)
	forSeeds(t, func(w *world) {
		w.spread = time.Microsecond
		w.grow(9)
		voters, _ := w.voters()
		w.locked(func() {
			for _, p := range voters {
				w.terminate(p)
			}
		})
		w.run(3*time.Second, nil)
		w.loseVoter()
	})
}

// Voters and standbys stop at the same moment.
func TestScaleDownToOnePod(t *testing.T) {
	forSeeds(t, func(w *world) {
		w.spread, w.order = 5*time.Millisecond, 2
		w.scale(w.grow(12), 1)
	})
}

// One voter after the other restarts. As soon as a zone has two votes, that zone fails.
func TestPassedVoteStaysInItsZone(t *testing.T) {
	testmode.OnlyFull(t)
	forSeeds(t, func(w *world) {
		w.addStatefulSet(9)
		w.settle()
		w.run(30*time.Second, nil)
		for zone := 0; zone < 3 && w.misfit() == ""; zone++ {
			voters, _ := w.voters()
			w.terminateOne(slices.DeleteFunc(voters, func(p *pod) bool { return p.machine%3 != zone }))
			w.settle()
		}
		w.crashZone(w.zoneWithMostVoters(), 20*time.Second)
	})
}

func (w *world) zoneWithMostVoters() int {
	var inZone [3]int
	voters, _ := w.voters()
	for _, p := range voters {
		inZone[p.machine%3]++
	}
	return slices.Index(inZone[:], slices.Max(inZone[:]))
}

// A voter fails. A rollout then stops a voter every 8 s. A minute after the first failure, a
// second voter fails.
func TestLostVoterIsReplacedDuringARollout(t *testing.T) {
	testmode.OnlyFull(t)
	forSeeds(t, func(w *world) {
		w.grow(8)
		w.loseVoter()
		for range 7 {
			w.run(8*time.Second, nil)
			voters, _ := w.voters()
			w.terminateOne(voters)
		}
		w.run(5*time.Second, nil)
		w.loseVoter()
	})
}

// A rollout stops the last pod although the first one is lost. That needs a fourth pod.
func TestRolloutBesideALostPod(t *testing.T) {
	testmode.OnlyFull(t)
	for pods, wantOutage := range map[int]bool{3: true, 4: false} {
		t.Run(fmt.Sprint(pods), func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				s := w.addStatefulSet(pods)
				w.verify()
				w.locked(func() { w.lose(s.pods[0], 90*time.Second) })
				w.run(5*time.Second, nil)
				w.locked(func() { w.lag = 5 * time.Second }) // so that the probes see an outage
				w.roll(s)
				if outage := w.run(time.Minute, func() bool { return s.available() == 0 }); outage != wantOutage {
					t.Errorf("all pods were unready: %t, want %t", outage, wantOutage)
				}
				w.verify()
				if wantOutage {
					w.locked(func() { delete(w.failures, "call") })
				}
			})
		})
	}
}

// A voter is evicted before the probes notice that another one is partitioned. That needs a fourth
// pod. With three, calls fail until the partition heals, but no write is lost.
func TestEvictionBesideAPartitionedPod(t *testing.T) {
	testmode.OnlyFull(t)
	for pods, wantOutage := range map[int]bool{3: true, 4: false} {
		t.Run(fmt.Sprint(pods), func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				s := w.grow(pods)
				w.run(30*time.Second, nil)
				voters, _ := w.voters()

				w.locked(func() {
					w.isolate(voters[0], time.Minute)
					voters[1].evicted = true
				})
				outage := w.run(time.Minute, func() bool { return s.available() == 0 })

				if outage != wantOutage {
					t.Errorf("all pods were unready: %t, want %t", outage, wantOutage)
				}
				w.verify()
				if wantOutage {
					w.locked(func() { delete(w.failures, "call") })
				}
			})
		})
	}
}

// Pods join while the first ones set the policy. Each must be able to take over a vote.
func TestPodsThatJoinFirstAreStandbys(t *testing.T) {
	testmode.OnlyFull(t)
	forSeeds(t, func(w *world) {
		w.lag = 5 * time.Second // all pods have started by then
		w.setLinks(5 * time.Millisecond)
		w.addStatefulSet(12)
		w.settle()
	})
}

// All pods stop at once, and start again with their volumes.
func TestStatefulSetReturnsFromZero(t *testing.T) {
	testmode.OnlyFull(t)
	forSeeds(t, func(w *world) {
		s := w.addStatefulSet(9)
		w.verify()
		w.scale(s, 0)
		w.settle()
		w.scale(s, 9)
	})
}

// A new pod gets the address of a lost member. That member is removed, as by RemoveAfter, just when
// the cluster has admitted the new pod in its place.
func TestPodThatIsRemovedAtItsAdmissionJoinsAgain(t *testing.T) {
	forSeeds(t, func(w *world) {
		s := w.addReplicas(1)
		w.verify()
		leader := w.leader()
		admissions := leader.Subscribe(16, skiff.KindReadmitted)
		defer admissions.Close()
		lost := s.pods[0]
		w.locked(func() { w.lose(lost, time.Hour) })
		w.run(10*time.Second, nil)
		w.locked(func() {
			w.remove(lost)
			w.freeIPs, w.usedIPs = nil, 0 // the next address is the first one again
			w.reconcile(s)
		})
		select {
		case <-admissions.C:
		case <-time.After(30 * time.Second):
		}
		if err := leader.Leave(context.Background(), lost.address); err != nil {
			w.fail("leave", "%v", err)
		}
	})
}
