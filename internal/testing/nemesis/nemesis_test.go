package nemesis

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// fakeSystem is a System that only records the injected faults.
type fakeSystem struct {
	t        *testing.T
	members  []int
	next     int
	leads    int
	active   map[string]bool // current faults
	injected map[string]bool // all faults so far
	events   int
}

func newPatient(t *testing.T, n int) *fakeSystem {
	p := &fakeSystem{t: t, next: n, leads: n - 1, active: map[string]bool{}, injected: map[string]bool{}}
	for i := range n {
		p.members = append(p.members, i)
	}
	return p
}

func (p *fakeSystem) begins(what string, args ...any) {
	p.events++
	p.active[fmt.Sprintf(what, args...)] = true
	p.injected[what] = true
}

func (p *fakeSystem) ends(what string, args ...any) { delete(p.active, fmt.Sprintf(what, args...)) }

func (p *fakeSystem) isDown(i int) bool { return p.active[fmt.Sprintf("%d is down", i)] }

func (p *fakeSystem) Members() []int   { return slices.Clone(p.members) }
func (p *fakeSystem) Leader() int      { return p.leads }
func (p *fakeSystem) Stop(i int)       { p.begins("%d is down", i) }
func (p *fakeSystem) Kill(i int)       { p.begins("%d is down", i) }
func (p *fakeSystem) Restart(i int)    { p.ends("%d is down", i); p.ends("%d is misled", i) }
func (p *fakeSystem) Pause(i int)      { p.begins("%d stands still", i) }
func (p *fakeSystem) Resume(i int)     { p.ends("%d stands still", i) }
func (p *fakeSystem) Cut(from, to int) { p.begins("%d does not reach %d", from, to) }
func (p *fakeSystem) Degrade(Link)     { p.begins("the network is bad") }
func (p *fakeSystem) Reject(a, b int)  { p.begins("%d does not reach %d", a, b) }
func (p *fakeSystem) Shield(i int)     { p.begins("nobody reaches %d", i) }

func (p *fakeSystem) DegradeNode(_ int, l Link)           { p.Degrade(l) }
func (p *fakeSystem) DelayLink(_, _ int, d time.Duration) { p.Degrade(Link{Delay: d}) }
func (p *fakeSystem) ClientNode() int                     { return p.members[0] }

func (p *fakeSystem) Heal() {
	maps.DeleteFunc(p.active, func(what string, _ bool) bool {
		var i, j int
		n, _ := fmt.Sscanf(what, "%d does not reach %d", &i, &j)
		return n == 2 || what == "the network is bad" || strings.HasPrefix(what, "nobody reaches")
	})
}

func (p *fakeSystem) Settle(i int) {
	for _, what := range []string{"%d is down", "%d stands still", "the disk of %d has trouble"} {
		if p.active[fmt.Sprintf(what, i)] {
			p.t.Errorf("node %d is to settle: "+what, i, i)
		}
	}
}

func (p *fakeSystem) Wipe(i int) {
	if !p.isDown(i) {
		p.t.Errorf("node %d loses its disk while it runs", i)
	}
}

func (p *fakeSystem) FillDisk(i int)                  { p.begins("the disk of %d has trouble", i) }
func (p *fakeSystem) FailDisk(i int)                  { p.begins("the disk of %d has trouble", i) }
func (p *fakeSystem) SlowDisk(i int, _ time.Duration) { p.begins("the disk of %d has trouble", i) }
func (p *fakeSystem) HealDisk(i int)                  { p.ends("the disk of %d has trouble", i) }
func (p *fakeSystem) Transfer(to int)                 { p.leads = to }
func (p *fakeSystem) Weaken(_ int, _ time.Duration)   { p.events++ }

func (p *fakeSystem) LimitDisk(i int, _ int64)        { p.FillDisk(i) }
func (p *fakeSystem) HangDisk(i int, d time.Duration) { p.SlowDisk(i, d) }
func (p *fakeSystem) LimitMTU(int, int)               { p.Degrade(Link{}) }
func (p *fakeSystem) Corrupt(i int)                   { p.Kill(i) }
func (p *fakeSystem) StartRepairing(i int) bool       { p.Restart(i); return true }

func (p *fakeSystem) BlockLog(i int)   { p.begins("the log of %d is full", i) }
func (p *fakeSystem) UnblockLog(i int) { p.ends("the log of %d is full", i) }
func (p *fakeSystem) CopyDisk(i int)   { p.begins("a copy of %d", i); p.ends("a copy of %d", i) }

func (p *fakeSystem) PutBackDisk(i int) {
	p.Wipe(i)
	if !p.injected["a copy of %d"] {
		p.t.Errorf("node %d gets a copy that was never made", i)
	}
}

func (p *fakeSystem) RestartBootstrapping(i int, others []int) {
	if slices.Contains(others, i) || len(others) == 0 {
		p.t.Errorf("node %d bootstraps a cluster with %v", i, others)
	}
	p.restartWrongly(i)
}

func (p *fakeSystem) RestartSlower(i, _ int) { p.restartWrongly(i) }

// restartWrongly records a start with wrong options, which a normal restart must follow.
func (p *fakeSystem) restartWrongly(i int) {
	if !p.isDown(i) {
		p.t.Errorf("node %d is started twice", i)
	}
	p.ends("%d is down", i)
	p.begins("%d is misled", i)
}

func (p *fakeSystem) Add() int {
	if len(p.active) > 0 {
		p.t.Errorf("a node is taken in while %v", p.active)
	}
	p.next++
	p.members = append(p.members, p.next-1)
	return p.next - 1
}

func (p *fakeSystem) Remove(i int) {
	if len(p.active) > 0 {
		p.t.Errorf("a node is taken out while %v", p.active)
	}
	p.members = slices.DeleteFunc(p.members, func(j int) bool { return j == i })
	if p.leads == i {
		p.leads = -1
	}
}

// Each fault has an effect, and is healed completely.
func TestEachFaultHeals(t *testing.T) {
	for _, f := range All() {
		for _, size := range []int{1, 3, 5} {
			t.Run(fmt.Sprintf("%s/%d", f.Name, size), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					p := newPatient(t, size)
					if len(Possible(p, []Fault{f})) == 0 {
						t.Skip("it is not possible")
					}

					n := Nemesis{System: p, Unit: time.Second, Log: t.Logf, Wrong: t.Errorf}
					for seed := range uint64(20) {
						n.Do(t.Context(), Step{Faults: []Fault{f}, Hold: 1, seeds: []uint64{seed}})
						if len(p.active) > 0 || len(p.members) != size {
							t.Fatalf("afterwards, the faults are %v and the members %v, want no faults and %d members",
								p.active, p.members, size)
						}
					}

					if p.events == 0 && p.next == size && p.leads == size-1 && size > 1 {
						t.Error("nothing happened")
					}
				})
			})
		}
	}
}

// Combined faults are healed completely, in an order that allows members to be removed.
func TestStepsHeal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPatient(t, 5)
		n := Nemesis{System: p, Unit: time.Second, Log: func(string, ...any) {}, Wrong: t.Errorf}
		s := NewSchedule(1, Possible(p, All()))

		combined := 0
		for range 500 {
			step := s.Next()
			kinds := map[Kind]bool{}
			for _, f := range step.Faults {
				if kinds[f.Kind] {
					t.Errorf("%s: two faults of one kind", step)
				}
				kinds[f.Kind] = true
			}
			if len(step.Faults) > 1 {
				combined++
			}

			n.Do(t.Context(), step)
			if len(p.active) > 0 || len(p.members) != 5 {
				t.Fatalf("after %s, the faults are %v and the members %v, want no faults and 5 members",
					step, p.active, p.members)
			}
		}

		if combined < 50 {
			t.Errorf("%d of 500 steps combine faults, want at least 50", combined)
		}
		t.Logf("\n%s", n.Report())
	})
}

// A slow member stays slow for slowFor, however short the step's Hold is.
func TestSlowMemberStaysSlow(t *testing.T) {
	for _, f := range SlowMemberFaults() {
		synctest.Test(t, func(t *testing.T) {
			p := newPatient(t, 3)
			n := Nemesis{System: p, Unit: 100 * time.Millisecond, Log: t.Logf, Wrong: t.Errorf}
			step := Step{Faults: []Fault{f}, Hold: 1, seeds: []uint64{1}}
			begun := time.Now()
			n.Do(t.Context(), step)
			if took := time.Since(begun); took < slowFor || !step.Long() {
				t.Errorf("%s: took %v, long: %t; want a long step of at least %v", step, took, step.Long(), slowFor)
			}
		})
	}
}

// A step with a one-way delay waits for the packets in flight, even if it is canceled.
func TestDelayedPacketsArriveWithinTheStep(t *testing.T) {
	for _, f := range DelayFaults() {
		synctest.Test(t, func(t *testing.T) {
			n := Nemesis{System: newPatient(t, 3), Unit: time.Millisecond, Log: t.Logf, Wrong: t.Errorf}
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			begun := time.Now()
			n.Do(ctx, Step{Faults: []Fault{f}, Hold: 1, seeds: []uint64{1}})
			if took := time.Since(begun); took < minOneWayDelay {
				t.Errorf("%s: took %v, want at least %v", f.Name, took, minOneWayDelay)
			}
		})
	}
}

// A rollback is detectable only if the nodes had time to see each other's restarts.
func TestCanceledStepWaitsBetweenItsActions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const nodes = 3
		n := Nemesis{System: newPatient(t, nodes), Unit: time.Second, Log: t.Logf, Wrong: t.Errorf}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()

		begun := time.Now()
		n.Do(ctx, Step{Faults: []Fault{{Begin: rollBackWithLaggingNode}}, Hold: 100, seeds: []uint64{1}})

		// Two units follow each restart, and two the partition.
		if got, want := time.Since(begun), (2*nodes+2)*n.Unit; got != want {
			t.Errorf("the step took %v, want %v", got, want)
		}
	})
}

// A schedule depends only on the seed.
func TestScheduleDependsOnTheSeedAlone(t *testing.T) {
	steps := func(seed uint64) (steps []string) {
		s := NewSchedule(seed, All())
		for range 100 {
			step := s.Next()
			steps = append(steps, fmt.Sprint(step, step.seeds))
		}
		return steps
	}
	if a, b := steps(7), steps(7); !slices.Equal(a, b) {
		t.Errorf("the same seed gave\n%v\nand\n%v", a, b)
	}
	if slices.Equal(steps(7), steps(8)) {
		t.Error("another seed gave the same steps")
	}
}

// Each fault is drawn once before any is repeated, not counting those added in combinations.
func TestScheduleOmitsNothing(t *testing.T) {
	faults := All()
	s := NewSchedule(3, faults)
	drawn := map[string]bool{}
	for range faults {
		for _, f := range s.Next().Faults {
			drawn[f.Name] = true
		}
	}
	for _, f := range faults {
		if !drawn[f.Name] {
			t.Errorf("%q was not drawn in %d steps", f.Name, len(faults))
		}
	}
}

// Possible returns only faults that the system supports.
func TestPossible(t *testing.T) {
	p := newPatient(t, 3)
	if all := Possible(p, All()); len(all) != len(All()) {
		t.Errorf("%d of %d faults are possible, want all", len(all), len(All()))
	}
	plain := struct{ System }{p}
	for _, f := range Possible(plain, All()) {
		if f.Possible != nil {
			t.Errorf("%q is possible for a system without optional methods", f.Name)
		}
		f.Begin(&Scene{System: plain, Rand: newRand(), Unit: time.Second, Wait: func(int) {}, Log: t.Logf, Wrong: t.Errorf})()
	}
}

// In a ring each node reaches a majority, including itself. With five nodes, no two reach the same
// one.
func TestRing(t *testing.T) {
	for _, size := range []int{3, 4, 5, 6, 7, 9} {
		p := newPatient(t, size)
		ring(&Scene{System: p, Rand: newRand()})

		seen := map[string]int{}
		for i := range size {
			var reached []int
			for j := range size {
				if !p.active[fmt.Sprintf("%d does not reach %d", i, j)] {
					reached = append(reached, j)
				}
			}
			if len(reached) <= size/2 && size != 3 {
				t.Errorf("of %d nodes, %d reaches only %v, want a majority", size, i, reached)
			}
			seen[fmt.Sprint(reached)]++
		}

		if size >= 5 && len(seen) < size {
			t.Errorf("of %d nodes, some reach the same others: %v", size, seen)
		}
		if len(p.injected) == 0 {
			t.Errorf("of %d nodes, all reach each other", size)
		}
	}
}

// When ctx is canceled, Run stops holding the faults of the current step, and heals them.
func TestRunIsCanceled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPatient(t, 3)
		n := Nemesis{System: p, Unit: time.Hour, Log: t.Logf, Wrong: t.Errorf}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		begun := time.Now()
		steps := n.Run(ctx, NewSchedule(1, []Fault{{Name: "a disk hangs", Kind: OnNodes, Begin: hangingDisk}}))
		if steps != 1 || time.Since(begun) != time.Minute || len(p.active) > 0 {
			t.Errorf("got %d steps in %v, and then the faults %v; want 1 step in 1m, and no faults",
				steps, time.Since(begun), p.active)
		}
	})
}

func newRand() *rand.Rand { return rand.New(rand.NewPCG(1, 2)) }
