package nemesis

import "time"

// GrayFaults returns the gray failures: faults in which nodes are impaired, but keep responding to
// heartbeats.
func GrayFaults() []Fault {
	repairable := func(s System) bool { return implements[Gray](s) && len(s.Members()) >= 3 }
	return []Fault{
		{Name: "all disks are nearly full", Kind: OnNodes, Possible: implements[Gray], Begin: nearlyFull},
		{Name: "a follower's disk hangs", Kind: OnNodes, Long: true, Possible: implements[Gray], Begin: hangingDisk},
		{
			Name:     "the leader's MTU is too small",
			Kind:     OnNetwork,
			Long:     true,
			Possible: implements[Gray],
			Begin:    smallMTU,
		},
		{Name: "a replica is corrupt", Kind: OnNodes, Possible: repairable, Begin: func(s *Scene) func() {
			return s.corrupt(s.anyNode())
		}},
		{
			Name:     "two replicas are corrupt",
			Kind:     OnNodes,
			Alone:    true,
			Possible: repairable,
			Begin: func(s *Scene) func() {
				return s.corrupt(s.all()[:2]...)
			},
		},
	}
}

// grayTimeout is longer than the time after which nodes act on a gray failure.
const grayTimeout = 12 * time.Second

func (s *Scene) holdFor(d time.Duration) { s.Hold(int(d/s.Unit) + 1) }

// nearlyFull makes the cluster read-only. It lasts long enough for the leader to poll the voters.
func nearlyFull(s *Scene) func() {
	members, disks := s.Members(), s.System.(Gray)
	for _, i := range members {
		disks.LimitDisk(i, 512<<10)
	}
	s.holdFor(time.Second)
	return func() {
		for _, i := range members {
			disks.HealDisk(i)
		}
	}
}

func hangingDisk(s *Scene) func() {
	i, disks := s.other(), s.System.(Gray)
	s.Log("node %d", i)
	disks.HangDisk(i, grayTimeout)
	s.holdFor(grayTimeout)
	return func() { disks.HealDisk(i) }
}

func smallMTU(s *Scene) func() {
	s.Log("leader %d", s.Leader())
	s.System.(Gray).LimitMTU(s.leader(), 400)
	s.holdFor(grayTimeout)
	return s.Heal
}

// corrupt damages the state stores of nodes. A node detects the damage while it runs, and repairs
// it at its next start. The returned function therefore kills and restarts each node until it is
// healthy.
func (s *Scene) corrupt(nodes ...int) func() {
	gray := s.System.(Gray)
	s.Log("nodes %v", nodes)
	for _, i := range nodes {
		gray.Corrupt(i)
	}

	return func() {
		for _, i := range nodes {
			for try := 0; !gray.StartRepairing(i); try++ {
				if try == 5 {
					s.Wrong("node %d does not repair its state", i)
					return
				}
				s.Kill(i)
			}
		}
	}
}
