package nemesis

import "time"

// LeadershipFaults returns the faults that cause another node to lead, or prevent a node from
// leading.
func LeadershipFaults() []Fault {
	return []Fault{
		{
			Name:     "hand over again and again",
			Kind:     OnLeadership,
			Possible: implements[LeaderMover],
			Begin: func(s *Scene) func() {
				for range 1 + s.Rand.IntN(3) {
					s.System.(LeaderMover).Transfer(s.other())
					s.Wait(s.Rand.IntN(2))
				}
				return func() {}
			},
		},
		{
			Name:     "weaken a node",
			Kind:     OnLeadership,
			Possible: implements[LeaderMover],
			Begin: func(s *Scene) func() {
				s.System.(LeaderMover).Weaken(s.anyNode(), time.Duration(1+s.Rand.IntN(maxHold))*s.Unit)
				return func() {}
			},
		},
	}
}
