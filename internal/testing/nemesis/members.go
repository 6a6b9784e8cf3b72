package nemesis

// MemberFaults returns the faults that change the cluster's membership.
func MemberFaults() []Fault {
	return []Fault{
		{Name: "a member comes and goes", Kind: OnMembers, Possible: canSpare, Begin: comeAndGo},
		{Name: "a member is replaced", Kind: OnMembers, Possible: canSpare, Begin: replace},
	}
}

// canSpare reports whether a member can be replaced. With fewer than three nodes, clients that are
// pinned to one node might lose service.
func canSpare(s System) bool { return implements[Resizer](s) && len(s.Members()) >= 3 }

func comeAndGo(s *Scene) func() {
	crowd := s.System.(Resizer)
	i := crowd.Add()
	s.Log("node %d", i)
	return func() { crowd.Remove(i) }
}

// replace adds a new member, and then removes an old one.
func replace(s *Scene) func() {
	crowd := s.System.(Resizer)
	old := s.anyNode()
	s.Log("node %d by %d", old, crowd.Add())
	return func() { crowd.Remove(old) }
}
