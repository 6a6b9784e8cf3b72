package nemesis

import "time"

// NetworkFaults returns the faults of links between nodes, and between nodes and clients.
func NetworkFaults() []Fault {
	return []Fault{
		networkFault("the leader is alone", func(s *Scene) { s.split(s.leader()) }),
		networkFault("a follower is alone", func(s *Scene) { s.split(s.other()) }),
		networkFault("halves", func(s *Scene) { s.split(s.all()[:len(s.Members())/2]...) }),
		networkFault("a ring", ring),

		// The leader receives proposals and read requests, but its replies are lost. So the
		// requests that are retried later have already been applied.
		networkFault("answers of the leader are lost", func(s *Scene) { s.Cut(s.leader(), s.other()) }),
		networkFault("requests to the leader are lost", func(s *Scene) { s.Cut(s.other(), s.leader()) }),
		networkFault("answers to clients are lost", func(s *Scene) { s.Cut(s.leader(), Client) }),
		networkFault("the leader hears and is not heard", func(s *Scene) {
			for _, i := range s.others() {
				s.Cut(s.leader(), i)
			}
		}),
		networkFault("the leader does not hear", func(s *Scene) {
			for _, i := range s.others() {
				s.Cut(i, s.leader())
			}
		}),

		{
			Name:     "nobody can connect to the leader",
			Kind:     OnNetwork,
			Possible: implements[Firewaller],
			Begin: func(s *Scene) func() {
				s.Log("leader %d", s.Leader())
				s.System.(Firewaller).Shield(s.leader())
				return s.Heal
			},
		},
		rejection("the leader is rejected by all", (*Scene).others),
		rejection("the leader is rejected by a follower", func(s *Scene) []int { return []int{s.other()} }),

		degraded("packets are lost", func(s *Scene) Link { return Link{Drop: 0.02 + 0.2*s.Rand.Float64()} }),
		degraded("packets are late", func(s *Scene) Link {
			return Link{Delay: s.upTo(s.Unit / 4), Jitter: s.upTo(s.Unit / 2)}
		}),
		degraded("packets overtake each other", func(s *Scene) Link {
			return Link{Delay: s.upTo(s.Unit / 20), Jitter: s.upTo(s.Unit / 20), Reorder: 0.3, Duplicate: 0.2}
		}),
		degraded("a narrow network", func(s *Scene) Link { return Link{Bandwidth: 100_000 + s.Rand.IntN(1_000_000)} }),
	}
}

// networkFault returns a fault that cuts links. If the number of nodes is odd, a majority must
// remain connected.
func networkFault(name string, begin func(*Scene)) Fault {
	return Fault{Name: name, Kind: OnNetwork, Spares: RoamingClients, Begin: func(s *Scene) func() {
		s.Log("leader %d", s.Leader())
		begin(s)
		return s.Heal
	}}
}

// rejection returns a fault in which some followers take a live leader for a dead process. Clients
// still reach it, so it may serve them beside its successor.
func rejection(name string, followers func(*Scene) []int) Fault {
	f := networkFault(name, func(s *Scene) {
		s.Wait(1) // a follower that has just recovered from the previous fault would wait for its timeout
		leader := s.leader()
		for _, i := range followers(s) {
			s.System.(Rejecter).Reject(leader, i)
		}
	})
	f.Possible = implements[Rejecter]
	return f
}

func degraded(name string, link func(*Scene) Link) Fault {
	f := networkFault(name, func(s *Scene) {
		l := link(s)
		s.Log("%+v", l)
		s.System.(Degrader).Degrade(l)
	})
	f.Possible, f.Spares = implements[Degrader], NoClients
	return f
}

func (s *Scene) upTo(d time.Duration) time.Duration {
	return time.Duration(s.Rand.Int64N(int64(d) + 1))
}

// ring partitions the network so that each node reaches a majority, but with five nodes no two
// nodes reach the same majority. Each node keeps only the links to its nearest neighbors on both
// sides. A ring of three nodes would be fully connected, so three nodes form a chain instead.
func ring(s *Scene) {
	nodes := s.all()
	if len(nodes) == 3 {
		s.Cut(nodes[0], nodes[2])
		s.Cut(nodes[2], nodes[0])
		return
	}

	reach := (len(nodes)/2 + 1) / 2
	for a, i := range nodes {
		for b, j := range nodes {
			apart := (a - b + len(nodes)) % len(nodes)
			if min(apart, len(nodes)-apart) > reach {
				s.Cut(i, j)
			}
		}
	}
}
