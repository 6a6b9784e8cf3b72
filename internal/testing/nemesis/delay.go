package nemesis

import "time"

// The bounds of a one-way delay. The lower one exceeds the default RPCTimeout of 2 s by enough time
// for the sender to repeat its request elsewhere, and to make further calls. The upper one is below
// the 4 s after which the nodes of the fault suite close a silent connection, and lose the request.
const (
	minOneWayDelay = 2500 * time.Millisecond
	maxOneWayDelay = 3500 * time.Millisecond
)

// DelayFaults returns the faults that delay one direction of a link by more than RPCTimeout. Unlike
// a partition, they lose nothing: a request still arrives after its sender has given up on it.
func DelayFaults() []Fault {
	return []Fault{
		delayFault("a one-way delay from clients", func(s *Scene) (from, to int) { return Client, s.clientNode() }),
		delayFault("a one-way delay from a member", linkFromMember),
	}
}

// linkFromMember returns a link between the leader and a follower, or from a node to the clients.
func linkFromMember(s *Scene) (from, to int) {
	switch s.Rand.IntN(3) {
	case 0:
		return s.leader(), s.other()
	case 1:
		return s.other(), s.leader()
	}
	return s.clientNode(), Client
}

func (s *Scene) clientNode() int { return s.System.(Delayer).ClientNode() }

func delayFault(name string, link func(*Scene) (from, to int)) Fault {
	return Fault{Name: name, Kind: OnNetwork, Possible: implements[Delayer], Begin: func(s *Scene) func() {
		from, to := link(s)
		delay := s.between(minOneWayDelay, maxOneWayDelay)
		s.Log("from %d to %d by %v, leader %d", from, to, delay, s.Leader())
		s.System.(Delayer).DelayLink(from, to, delay)
		s.holdFor(s.upTo(delay))
		return func() {
			s.Heal()
			// Packets in flight keep their delay, and block their connections. The checks that follow
			// need a healthy network, so the end of a round must not cut this short, as it does Hold.
			time.Sleep(delay)
		}
	}}
}
