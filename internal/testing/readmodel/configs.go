package readmodel

// config bounds a search.
type config struct {
	name    string
	nodes   nodeID // how many there are
	voters  nodeID // how many of them vote at first
	terms   uint8
	changes uint8 // membership changes
	writes  uint8 // entries besides no-ops, membership changes and admissions
	leases  bool  // lease reads, stickiness and transfers, instead of vouches and rounds
	replace bool  // a new process may replace the reader
}

// Configurations with vouched reads and rounds of heartbeats.
var (
	twoTerms   = config{name: "two terms", nodes: 3, voters: 3, terms: 2}
	threeTerms = config{name: "three terms", nodes: 3, voters: 3, terms: 3, writes: 1}

	twoChanges       = config{name: "two changes", nodes: 3, voters: 3, terms: 2, changes: 2}
	changeThreeTerms = config{name: "a change in three terms", nodes: 3, voters: 3, terms: 3, changes: 1}
	replacedProcess  = config{name: "a replaced process", nodes: 3, voters: 3, terms: 2, changes: 1, replace: true}

	nonvoter           = config{name: "a nonvoter", nodes: 4, voters: 3, terms: 2, changes: 1}
	nonvoterTwoChanges = config{name: "a nonvoter and two changes", nodes: 4, voters: 3, terms: 2, changes: 2}
	nonvoterThreeTerms = config{name: "a nonvoter and three terms", nodes: 4, voters: 3, terms: 3, changes: 1}

	fourVoters           = config{name: "four voters", nodes: 4, voters: 4, terms: 2, changes: 1}
	fourVotersTwoChanges = config{name: "four voters and two changes", nodes: 4, voters: 4, terms: 2, changes: 2}
)

// Configurations with lease reads.
var (
	leaseTwoTerms   = config{name: "leases and two terms", nodes: 3, voters: 3, terms: 2, leases: true}
	leaseThreeTerms = config{name: "leases and three terms", nodes: 3, voters: 3, terms: 3, leases: true}
	leaseTwoChanges = config{name: "leases and two changes", nodes: 3, voters: 3, terms: 2, changes: 2, leases: true}
	leaseNonvoter   = config{name: "leases and a nonvoter", nodes: 4, voters: 3, terms: 2, changes: 1, leases: true}
)

// initialStates returns clusters in which n0 leads term 1. All nodes have two committed entries:
// the initial configuration and the leader's no-op.
func (c config) initialStates() (states []state) {
	voters := setOf(c.voters) - 1
	s := state{committed: 2, committedIn: 1}
	s.terms[0].log[0] = newEntry(0, voters)
	s.terms[1] = termState{
		status: leading,
		log:    [maxLog]entry{newEntry(0, voters), newEntry(1, voters)},
		length: 2,
		commit: 2,
	}
	for n := range c.nodes {
		s.nodes[n] = nodeState{term: 1, lastTerm: 1, length: 2}
	}

	for _, reader := range c.readers() {
		s.reader, s.leaderTerm = reader, 1
		if s.isLeader(reader) {
			s.leaderTerm = 0
		}
		states = append(states, s)
	}
	return states
}

// readers returns the nodes that the search tries as the reader. By symmetry, the first leader, one
// other voter and one nonvoter are enough.
func (c config) readers() []nodeID {
	switch {
	case c.leases: // nobody vouches
		return []nodeID{1}
	case c.voters < c.nodes:
		return []nodeID{0, 1, c.voters}
	}
	return []nodeID{0, 1}
}
