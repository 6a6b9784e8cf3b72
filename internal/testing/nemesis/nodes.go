package nemesis

// NodeFaults returns the faults of nodes and their disks.
func NodeFaults() []Fault {
	return []Fault{
		{Name: "kill the leader", Kind: OnNodes, Spares: RoamingClients, Begin: func(s *Scene) func() {
			return s.kill(s.leader())
		}},
		{Name: "kill a follower", Kind: OnNodes, Spares: RoamingClients, Begin: func(s *Scene) func() {
			return s.kill(s.other())
		}},
		{Name: "kill all", Kind: OnNodes, Begin: killAll},
		{Name: "kill a node that catches up", Kind: OnNodes, Begin: killHalfWay},
		{Name: "restart one after the other", Kind: OnNodes, Begin: rollingRestart},

		{Name: "pause the leader", Kind: OnNodes, Spares: RoamingClients, Begin: func(s *Scene) func() {
			return s.pause(s.leader())
		}},
		{Name: "pause a follower", Kind: OnNodes, Spares: RoamingClients, Begin: func(s *Scene) func() {
			return s.pause(s.other())
		}},

		{Name: "wipe a node", Kind: OnNodes, Possible: survivesWiping, Begin: wipe},
		{
			Name:     "a wiped node meets one that lags",
			Kind:     OnNodes,
			Possible: survivesWiping,
			Begin: func(s *Scene) func() {
				return s.runWithLaggingNode(func(i int) { s.System.(Wiper).Wipe(i) })
			},
		},

		{Name: "a full disk", Kind: OnNodes, Possible: implements[Disks], Begin: func(s *Scene) func() {
			return s.breakDisk(Disks.FillDisk)
		}},
		{Name: "a failing disk", Kind: OnNodes, Possible: implements[Disks], Begin: func(s *Scene) func() {
			return s.breakDisk(Disks.FailDisk)
		}},
		{Name: "a slow disk", Kind: OnNodes, Possible: implements[Disks], Begin: slowDisk},
		{
			Name:     "a slow leader and who follows it lose power",
			Kind:     OnNodes,
			Possible: survivesPowerLoss,
			Begin:    slowLeaderLosesPower,
		},
	}
}

func (s *Scene) kill(i int) func() {
	s.Log("node %d", i)
	s.Kill(i)
	return func() { s.Restart(i) }
}

func killAll(s *Scene) func() {
	for _, i := range s.all() {
		s.Kill(i)
	}
	return func() {
		for _, i := range s.all() {
			s.Restart(i)
		}
	}
}

// killHalfWay kills a node repeatedly while it catches up, by log entries or by a snapshot
// transfer.
func killHalfWay(s *Scene) func() {
	i := s.other()
	s.Log("node %d", i)
	s.Kill(i)
	for range 1 + s.Rand.IntN(3) {
		s.Wait(2)
		s.Restart(i)
		s.Wait(s.Rand.IntN(2))
		s.Kill(i)
	}
	return func() { s.Restart(i) }
}

func rollingRestart(s *Scene) func() {
	for _, i := range s.all() {
		s.Stop(i)
		s.Wait(s.Rand.IntN(2))
		s.Restart(i)
		s.Wait(s.Rand.IntN(2))
	}
	return func() {}
}

func (s *Scene) pause(i int) func() {
	s.Log("node %d", i)
	s.Pause(i)
	return func() { s.Resume(i) }
}

// wipe empties a node's disk. Healing the fault waits until the node has caught up. No other disk
// may be lost before that, because an acknowledged write may exist on only one other node.
func wipe(s *Scene) func() {
	i := s.anyNode()
	s.Log("node %d", i)
	s.Kill(i)
	s.System.(Wiper).Wipe(i)
	return func() {
		s.Restart(i)
		s.Settle(i)
	}
}

// survivesWiping reports whether the cluster tolerates the loss of one disk. An acknowledged write
// is on a majority, and must still exist after one of those nodes is wiped.
func survivesWiping(s System) bool { return implements[Wiper](s) && len(s.Members()) >= 3 }

// runWithLaggingNode leaves a majority running that lacks acknowledged writes. One of its two nodes
// was partitioned and never received the writes. The other node loses them when lose is called.
// These two nodes must not elect a leader.
func (s *Scene) runWithLaggingNode(lose func(i int)) func() {
	leader, others := s.leader(), s.others()
	s.Rand.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	lagging, loser := others[0], others[1]
	s.Log("nodes %d and %d, without %d", loser, lagging, leader)

	s.split(lagging)
	s.Wait(2)

	s.Kill(loser)
	lose(loser)
	s.Kill(leader)
	s.Heal()
	s.Restart(loser)

	return func() {
		s.Restart(leader)
		s.Settle(loser)
	}
}

// breakDisk makes a disk fail, and restarts its node afterwards.
func (s *Scene) breakDisk(how func(Disks, int)) func() {
	i, disks := s.anyNode(), s.System.(Disks)
	s.Log("node %d", i)
	how(disks, i)
	return func() {
		disks.HealDisk(i)
		if s.Rand.IntN(2) == 0 {
			s.Kill(i)
		} else {
			s.Stop(i) // unlike after Kill, data whose sync failed can still be read
		}
		s.Restart(i)
	}
}

func slowDisk(s *Scene) func() {
	i, disks := s.anyNode(), s.System.(Disks)
	s.Log("node %d", i)
	disks.SlowDisk(i, s.upTo(s.Unit))
	return func() { disks.HealDisk(i) }
}

func survivesPowerLoss(s System) bool { return implements[Disks](s) && len(s.Members()) >= 3 }

// slowLeaderLosesPower checks that a leader acknowledges only writes that are on its own disk. It
// partitions one follower, slows the leader's disk, and cuts the power of the leader and the other
// follower. Only the leader restarts, and forms a majority with the follower that lacks the writes.
func slowLeaderLosesPower(s *Scene) func() {
	leader, others, disks := s.leader(), s.others(), s.System.(Disks)
	s.Rand.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	lagging, follower := others[0], others[1]
	s.Log("nodes %d and %d, with %d behind", leader, follower, lagging)

	s.split(lagging)
	disks.SlowDisk(leader, s.Unit/2)
	s.Wait(2)

	s.Kill(leader)
	s.Kill(follower)

	disks.HealDisk(leader)
	s.Heal()
	s.Restart(leader)
	return func() { s.Restart(follower) }
}
