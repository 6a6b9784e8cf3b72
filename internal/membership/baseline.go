package membership

// Baseline is what a node knew about the leadership when it was weakened. The election of a
// different leader ends the weakening. But a node that was down or partitioned can hear of a leader
// long after its election, and that must not count; see [Baseline.Observe].
type Baseline struct {
	// Leader does not end the weakening by being elected again. It is empty if any winner ends it.
	Leader string
	// Term is the node's term. Leaders up to this term were elected before the weakening.
	Term uint64

	// HandedOver means that the node gave up its leadership in order to be weakened, and has not
	// heard from its successor. The successor's election is part of the weakening.
	HandedOver bool
	// OutOfTouch means that the node has followed no leader since it started, or since it last led.
	// The others have probably elected a leader without it. So the next leader counts only if it
	// has asked this node for its vote.
	OutOfTouch bool
}

// Observation is what a weakened node knows about the leadership now.
type Observation struct {
	Leader        string // empty if the node knows no leader
	IsSelf        bool   // Leader is this node
	Term          uint64 // the node's term
	CandidateTerm uint64 // the term of the latest vote or pre-vote request that the node has received
}

// Observe reports whether o shows an election that ends the weakening. If not, next is the baseline
// for the next observation.
//
// For example, a node restarts in term 4 and is weakened. It then hears from a leader of term 6,
// which has not asked for its vote. That leader becomes the baseline, and a different leader in
// term 7 ends the weakening.
func (b Baseline) Observe(o Observation) (ends bool, next Baseline) {
	adopted := Baseline{Leader: o.Leader, Term: o.Term}
	isLaterTerm := o.Term > b.Term
	missedElection := b.OutOfTouch && o.CandidateTerm < o.Term

	switch {
	case o.Leader == "", o.Leader == b.Leader:
		return false, b
	case o.IsSelf && !isLaterTerm: // its own leadership has not ended yet
		return false, b
	case o.IsSelf, !isLaterTerm, b.HandedOver, missedElection:
		return false, adopted
	}
	return true, b
}
