package nemesis

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// Step is one fault, or several of different kinds at the same time.
type Step struct {
	Number int // starts at 1
	Faults []Fault
	Hold   int // duration, in multiples of Nemesis.Unit

	seeds []uint64
}

// String returns the number, the faults and the duration of the step.
func (s Step) String() string {
	names := make([]string, len(s.Faults))
	for i, f := range s.Faults {
		names[i] = f.Name
	}
	return fmt.Sprintf("%d: %s, for %d units", s.Number, strings.Join(names, " + "), s.Hold)
}

const maxHold = 8

// Schedule is an endless sequence of random steps. They depend only on the seed and the list of
// faults.
type Schedule struct {
	rnd    *rand.Rand
	faults []Fault
	left   []Fault // not yet drawn in this round; each round draws each fault once
	number int
}

// NewSchedule returns a schedule of these faults. There must be at least one.
func NewSchedule(seed uint64, faults []Fault) *Schedule {
	return &Schedule{rnd: rand.New(rand.NewPCG(seed, 0x6e656d65736973)), faults: faults}
}

// Next returns the next step. About a third of the steps combine several faults.
func (s *Schedule) Next() Step {
	s.number++
	step := Step{Number: s.number, Hold: 1 + s.rnd.IntN(maxHold)}
	step.add(s.draw(), s.rnd)
	for !step.Faults[0].Alone && s.rnd.IntN(3) == 0 {
		if f := s.faults[s.rnd.IntN(len(s.faults))]; !f.Alone && !step.has(f.Kind) {
			step.add(f, s.rnd)
		}
	}
	step.membersFirst()
	return step
}

func (s *Schedule) draw() Fault {
	if len(s.left) == 0 {
		for _, i := range s.rnd.Perm(len(s.faults)) {
			s.left = append(s.left, s.faults[i])
		}
	}
	f := s.left[0]
	s.left = s.left[1:]
	return f
}

func (s *Step) add(f Fault, rnd *rand.Rand) {
	s.Faults = append(s.Faults, f)
	s.seeds = append(s.seeds, rnd.Uint64())
}

// membersFirst moves a member fault to the front, because it needs a working cluster.
func (s *Step) membersFirst() {
	for i, f := range s.Faults {
		if f.Kind == OnMembers {
			s.Faults[0], s.Faults[i] = s.Faults[i], s.Faults[0]
			s.seeds[0], s.seeds[i] = s.seeds[i], s.seeds[0]
		}
	}
}

// Lossy reports whether one of the step's faults is [Fault.Lossy].
func (s Step) Lossy() bool {
	return slices.ContainsFunc(s.Faults, func(f Fault) bool { return f.Lossy })
}

// Spares returns the clients that the cluster must serve during the whole step. Two faults that
// each affect a node can leave the cluster without quorum.
func (s Step) Spares() Clients {
	spared, taken := AllClients, 0
	for _, f := range s.Faults {
		spared = min(spared, f.Spares)
		if f.Spares == RoamingClients {
			taken++
		}
	}
	if taken > 1 {
		return NoClients
	}
	return spared
}

// Long reports whether the step has a long fault; see [Fault.Long].
func (s Step) Long() bool {
	return slices.ContainsFunc(s.Faults, func(f Fault) bool { return f.Long })
}

func (s *Step) has(k Kind) bool {
	for _, f := range s.Faults {
		if f.Kind == k {
			return true
		}
	}
	return false
}
