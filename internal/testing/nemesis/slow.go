package nemesis

import "time"

// slowFor is how long a member stays slow. A slow leader must hand over, and clients must leave a
// slow node, within ten seconds. The rest of the time tests the cluster after those moves.
const slowFor = 15 * time.Second

// SlowMemberFaults returns the faults in which one member keeps working, but is persistently slow.
// In half of the cases that member is the leader.
func SlowMemberFaults() []Fault {
	return []Fault{
		slowMemberFault("a member's syncs stay slow", OnNodes, slowSyncs),
		slowMemberFault("a member's packets stay late", OnNetwork, func(s *Scene, i int) func() {
			// The round trip stays below the unit, so that heartbeats do not time out.
			return s.degradeNode(i, Link{Delay: s.between(s.Unit/10, s.Unit/4)})
		}),
		lossyMemberFault(),
	}
}

func lossyMemberFault() Fault {
	f := slowMemberFault("a member keeps losing packets", OnNetwork, func(s *Scene, i int) func() {
		// With more loss, the backoff of TCP alone can exceed the time that clients may wait.
		return s.degradeNode(i, Link{Drop: 0.02 + 0.03*s.Rand.Float64()})
	})
	f.Lossy = true
	return f
}

// slowMemberFault returns a fault that calls slow for one member, and then waits for slowFor.
func slowMemberFault(name string, kind Kind, slow func(s *Scene, i int) (end func())) Fault {
	return Fault{
		Name:     name,
		Kind:     kind,
		Spares:   RoamingClients,
		Long:     true,
		Possible: implements[Slower],
		Begin: func(s *Scene) func() {
			i := s.anyNode()
			s.Log("node %d, leader %d", i, s.Leader())
			end := slow(s, i)
			s.holdFor(slowFor)
			s.Log("leader %d", s.Leader())
			return end
		},
	}
}

func slowSyncs(s *Scene, i int) func() {
	d, disks := s.between(s.Unit/4, 3*s.Unit/2), s.System.(Slower)
	s.Log("syncs take %v", d)
	disks.SlowDisk(i, d)
	return func() { disks.HealDisk(i) }
}

func (s *Scene) degradeNode(i int, l Link) func() {
	s.Log("%+v", l)
	s.System.(Slower).DegradeNode(i, l)
	return s.Heal
}

func (s *Scene) between(low, high time.Duration) time.Duration { return low + s.upTo(high-low) }
