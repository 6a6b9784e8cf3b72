package nemesis

import (
	"math/rand/v2"
	"slices"
	"time"
)

// Kind is the category of a fault. A step has at most one fault of each kind.
//
// Faults are healed in the order of their kinds, because nodes can recover only on a working
// network, and members can be removed only from a working cluster. A member fault is also injected
// first. Greedy clients (OnClients) keep running until the nodes have recovered.
type Kind int

const (
	OnNetwork Kind = iota
	OnLeadership
	OnNodes
	OnMembers
	OnClients

	kinds = iota
)

// Clients selects a group of clients.
type Clients int

const (
	NoClients      Clients = iota
	RoamingClients         // clients that may use any node
	AllClients             // also clients that are pinned to one node
)

// Fault is a fault that can be injected into a cluster.
type Fault struct {
	Name string
	Kind Kind

	// Spares selects the clients that the cluster must keep serving during the fault, apart from a
	// short interruption.
	Spares Clients

	// Lossy means that any round trip may wait for retransmissions. A contended transaction then takes
	// seconds although it is served, so each of its attempts counts as a response.
	Lossy bool

	// Alone means that the fault is never combined with other faults. In combination, more nodes
	// could be lost than the cluster tolerates.
	Alone bool

	// Long means that the fault must last longer than nodes take to react to it. Only the end of
	// the test should cut it short.
	Long bool

	// Possible reports whether the fault can be injected into a system. Nil means always.
	Possible func(System) bool

	// Begin injects the fault, and returns a function that heals it.
	Begin func(*Scene) (end func())
}

// Scene is the environment in which a fault runs.
type Scene struct {
	System
	Rand *rand.Rand    // seeded by the schedule
	Unit time.Duration // unit of Wait and Hold

	// Wait sleeps for a multiple of Unit, also after the run has ended. Without the time between its
	// actions, a fault can exceed what the system tolerates.
	Wait func(units int)
	// Hold keeps an injected fault for a multiple of Unit, or until the run ends.
	Hold func(units int)
	// Log logs details of the fault.
	Log func(format string, args ...any)
	// Wrong reports incorrect behavior of the system, and fails the test.
	Wrong func(format string, args ...any)
}

// anyNode returns the leader or a random other node, each with probability 1/2.
func (s *Scene) anyNode() int {
	leader, other := s.leader(), s.other()
	if s.Rand.IntN(2) == 0 {
		return leader
	}
	return other
}

// leader returns the leader, or the first node if there is no leader.
func (s *Scene) leader() int {
	if leader := s.Leader(); leader >= 0 {
		return leader
	}
	return s.Members()[0]
}

// other returns a random node that is not the leader.
func (s *Scene) other() int {
	nodes := s.others()
	return nodes[s.Rand.IntN(len(nodes))]
}

// others returns all nodes except the leader. In a single-node cluster it returns the only node.
func (s *Scene) others() []int {
	leader, nodes := s.leader(), s.Members()
	if len(nodes) == 1 {
		return nodes
	}
	return slices.DeleteFunc(nodes, func(i int) bool { return i == leader })
}

// all returns all nodes in random order.
func (s *Scene) all() []int {
	nodes := s.Members()
	s.Rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	return nodes
}

// split partitions the nodes in group from all other nodes.
func (s *Scene) split(group ...int) {
	for _, i := range s.Members() {
		for _, j := range s.Members() {
			if slices.Contains(group, i) != slices.Contains(group, j) {
				s.Cut(i, j)
			}
		}
	}
}

// Possible returns the faults that can be injected into a system.
func Possible(s System, faults []Fault) (possible []Fault) {
	for _, f := range faults {
		if f.Possible == nil || f.Possible(s) {
			possible = append(possible, f)
		}
	}
	return possible
}

// All returns all faults of this package.
func All() []Fault {
	return slices.Concat(NodeFaults(), NetworkFaults(), LeadershipFaults(), MemberFaults(),
		OperatorFaults(), GrayFaults(), SlowMemberFaults(), DelayFaults())
}

// implements reports whether a system implements T.
func implements[T any](s System) bool {
	_, ok := s.(T)
	return ok
}
