package nemesis

// OperatorFaults returns faults that simulate operator errors.
func OperatorFaults() []Fault {
	return []Fault{
		{
			Name:     "an older copy of a disk is put back",
			Kind:     OnNodes,
			Alone:    true,
			Possible: survivesRollback,
			Begin:    rollBackDisk,
		},
		{
			Name:     "an older copy of a disk meets a node that lags",
			Kind:     OnNodes,
			Alone:    true,
			Possible: survivesRollback,
			Begin:    rollBackWithLaggingNode,
		},
		{Name: "disks are replaced one after the other", Kind: OnNodes, Possible: survivesWiping, Begin: wipeInARow},
		{Name: "all are stopped at once", Kind: OnNodes, Begin: stopAll},
		{
			Name:     "a node without data has a wrong list",
			Kind:     OnNodes,
			Possible: canMisconfigure,
			Begin:    bootstrapWithWrongPeers,
		},
		{Name: "times are changed node by node", Kind: OnNodes, Possible: canMisconfigure, Begin: mixTimeouts},
		{Name: "nobody reads a log", Kind: OnNodes, Spares: AllClients, Possible: implements[Logs], Begin: blockLog},
	}
}

// survivesRollback reports whether the cluster tolerates the rollback of one disk. These faults stop
// nodes just before it, so a cluster whose nodes leave may have only two voters at that moment.
func survivesRollback(s System) bool {
	if leaver, ok := s.(Leaver); ok && leaver.LeavesOnStop() {
		return false
	}
	return implements[Copier](s) && len(s.Members()) >= 3
}

// rollBackDisk restores a node's disk from an earlier copy. The node loses its vote and the log
// entries written since the copy. The other nodes have those entries, unless one of them is
// partitioned too.
func rollBackDisk(s *Scene) func() {
	i, copier := s.anyNode(), s.System.(Copier)
	s.Log("node %d", i)
	if s.Rand.IntN(2) == 0 {
		s.Stop(i)
		copier.CopyDisk(i)
		s.Restart(i)
	} else {
		copier.CopyDisk(i)
	}

	s.Wait(1 + s.Rand.IntN(4))
	s.Kill(i)
	copier.PutBackDisk(i)
	s.Restart(i)
	return func() { s.Settle(i) }
}

// rollBackWithLaggingNode runs runWithLaggingNode with a rolled-back disk. Each node is restarted
// after its disk is copied, and the nodes remember each other's restarts. Without that evidence no
// node could detect the rollback.
func rollBackWithLaggingNode(s *Scene) func() {
	copier := s.System.(Copier)
	for _, i := range s.all() {
		copier.CopyDisk(i)
		s.Stop(i)
		s.Restart(i)
		s.Wait(2)
	}
	return s.runWithLaggingNode(copier.PutBackDisk)
}

// wipeInARow wipes all disks in sequence, each after the previous node has caught up.
func wipeInARow(s *Scene) func() {
	nodes := s.all()
	replace := func(i int) {
		s.Log("node %d", i)
		s.Stop(i)
		s.System.(Wiper).Wipe(i)
		s.Restart(i)
	}

	replace(nodes[0])
	return func() {
		s.Settle(nodes[0])
		for _, i := range nodes[1:] {
			replace(i)
			s.Settle(i)
		}
	}
}

func stopAll(s *Scene) func() {
	for _, i := range s.all() {
		s.Stop(i)
	}
	return func() {
		for _, i := range s.all() {
			s.Restart(i)
		}
	}
}

func canMisconfigure(s System) bool {
	return implements[Misconfigurer](s) && implements[Wiper](s) && len(s.Members()) >= 3
}

// bootstrapWithWrongPeers wipes a node, and starts it with options to bootstrap a cluster with some
// of the other nodes, which already belong to a cluster.
func bootstrapWithWrongPeers(s *Scene) func() {
	nodes := s.all()
	i, others := nodes[0], nodes[1:2+s.Rand.IntN(len(nodes)-1)]
	s.Log("node %d, with %v", i, others)
	s.Kill(i)
	s.System.(Wiper).Wipe(i)
	s.System.(Misconfigurer).RestartBootstrapping(i, others)

	return func() {
		s.Kill(i)
		s.System.(Wiper).Wipe(i)
		s.Restart(i)
		s.Settle(i)
	}
}

// mixTimeouts gives one node longer timeouts, makes it the leader and partitions it. The other
// nodes have shorter timeouts, so they elect a new leader before the old leader steps down.
func mixTimeouts(s *Scene) func() {
	i := s.anyNode()
	s.Log("node %d", i)
	s.Stop(i)
	s.System.(Misconfigurer).RestartSlower(i, 2+s.Rand.IntN(9))
	s.Wait(2)

	if e, ok := s.System.(LeaderMover); ok {
		e.Transfer(i)
	}
	s.Wait(1)
	s.split(i)

	return func() {
		s.Heal()
		s.Stop(i)
		s.Restart(i)
	}
}

// blockLog makes a node's log destination block, like a full pipe. Then it causes a change of
// leader, so that the node logs something.
func blockLog(s *Scene) func() {
	i, logs := s.anyNode(), s.System.(Logs)
	s.Log("node %d", i)
	logs.BlockLog(i)
	if e, ok := s.System.(LeaderMover); ok {
		e.Transfer(s.other())
	}
	return func() { logs.UnblockLog(i) }
}
