package readmodel

type readKind uint8

const (
	noRead      readKind = iota
	vouchedRead          // voucher.vouchFor, Replica.serveVouchedRead and Raft.VouchedIndex
	roundRead            // Raft.readIndex and Raft.indexByProbes, with a round of heartbeats
	leaseRead            // Raft.leaseIndex
)

// readStep is a step of a read. The method of model with the same name performs it.
type readStep uint8

const (
	// The follower's steps, which only a vouched read has.
	loadLatestLeader readStep = iota
	checkFollowerTerm
	sendVouch

	// The leader's steps.
	checkReady
	loadCommitIndex
	collectAcks
	checkMajority
	checkTermAgain
	reply
)

// read is the state of the read in progress.
type read struct {
	kind         readKind
	next         readStep
	leader       nodeID // the node that is asked for the read index
	byOldProcess bool   // the vouch is from the process that was replaced

	mustSee uint8 // the highest committed index when the read began
	applied uint8 // the applied index in the vouch

	term  uint8 // the term in which leadership is confirmed
	index uint8 // the read index
	acks  nodeSet
}

// beginReads starts each kind of read that the configuration has, at each node.
func (m *model) beginReads(s *state) {
	const mustSee = ", and must see index %d"
	begin := func(r read) *state {
		next := *s
		next.read = r
		next.read.mustSee = s.committed
		return &next
	}

	for n := range m.nodes {
		if s.isLeader(n) && m.leases {
			m.emit(begin(read{kind: leaseRead, next: checkReady, leader: n}),
				"a lease read begins at %v"+mustSee, n, s.committed)
		}
		if s.isLeader(n) && !m.leases {
			m.emit(begin(read{kind: roundRead, next: checkReady, leader: n}),
				"a read begins at %v"+mustSee, n, s.committed)
		}

		if m.leases || n == s.reader {
			continue
		}
		r := read{kind: vouchedRead, leader: n, applied: s.maxAppliedIndex(s.reader)}
		m.emit(begin(r), "a read begins at %v, which asks %v"+mustSee, s.reader, n, s.committed)
		if s.replacement.happened {
			r = read{kind: vouchedRead, leader: n, byOldProcess: true}
			m.emit(begin(r), "a read begins at the old %v, which asks %v"+mustSee, s.reader, n, s.committed)
		}
	}
}

// advanceRead performs the next step of the read. A step whose check fails emits nothing, so the
// read may try it again in a later state.
func (m *model) advanceRead(s state) {
	step := s.read.next
	s.read.next++
	switch step {
	case loadLatestLeader:
		m.loadLatestLeader(&s)
	case checkFollowerTerm:
		m.checkFollowerTerm(&s)
	case sendVouch:
		m.sendVouch(&s)
	case checkReady:
		m.checkReady(&s)
	case loadCommitIndex:
		m.loadCommitIndex(&s)
	case collectAcks:
		m.collectAcks(&s)
	case checkMajority:
		m.checkMajority(&s)
	case checkTermAgain:
		m.checkTermAgain(&s)
	case reply:
		m.reply(&s)
	}
}

// voucherTerms returns raft's term and that of the latest leader, in the process that vouches.
func (s *state) voucherTerms() (raftTerm, leaderTerm uint8) {
	if s.read.byOldProcess {
		return s.replacement.oldTerm, s.replacement.oldLeaderTerm
	}
	return s.nodes[s.reader].term, s.leaderTerm
}

// loadLatestLeader is the first check of Transport.Follows: the node that is asked is the latest
// leader. The follower vouches for that leader's term.
func (m *model) loadLatestLeader(s *state) {
	r := &s.read
	raftTerm, leaderTerm := s.voucherTerms()
	switch {
	case m.has(noLatestLeaderCheck, noLeaderOrTermMatch):
		r.term = raftTerm
	case m.has(noFollowerChecks): // any term of that leader that the follower may have seen
		r.term = min(raftTerm, s.nodes[r.leader].term)
	case s.terms[leaderTerm].owner == r.leader:
		r.term = leaderTerm
	}

	if r.term != 0 {
		m.emit(s, "read: %v takes %v for the leader of term %d", s.reader, r.leader, r.term)
	}
}

// checkFollowerTerm is the last check of Transport.Follows: raft is still in that term.
func (m *model) checkFollowerTerm(s *state) {
	if raftTerm, _ := s.voucherTerms(); raftTerm == s.read.term || m.has(noFollowerTermCheck, noFollowerChecks) {
		m.emit(s, "read: %v is in term %d", s.reader, raftTerm)
	}
}

// sendVouch is the return of voucher.vouchFor, which has read the applied index before the term.
func (m *model) sendVouch(s *state) {
	r := &s.read
	if m.has(appliedIndexLast) && !r.byOldProcess {
		r.applied = s.maxAppliedIndex(s.reader)
	}
	m.emit(s, "read: %v vouches for term %d, with the applied index %d", s.reader, r.term, r.applied)
}

// checkReady is the call of Raft.Term with which each kind of read begins. Raft.VouchedIndex also
// compares the result with the term of the vouch.
func (m *model) checkReady(s *state) {
	r := &s.read
	term := s.nodes[r.leader].term
	if r.kind != vouchedRead || m.has(noVouchTermMatch, noLeaderOrTermMatch) {
		r.term = term
	}
	ready := s.isReady(r.leader) || m.has(noReadyCheck) && s.isLeader(r.leader)
	if ready && term == r.term || r.kind == vouchedRead && m.has(noFirstVouchCheck) {
		m.emit(s, "read: %v starts to serve it in term %d", r.leader, term)
	}
}

// loadCommitIndex is Raft.lastCommittedWrite.
func (m *model) loadCommitIndex(s *state) {
	r := &s.read
	r.index = s.minCommitIndex(r.leader)
	m.emit(s, "read: %v loads its commit index, %d", r.leader, r.index)
}

// collectAcks determines who confirms the leadership. In a round, that is each node that accepts a
// heartbeat now (Raft.majorityAckedAfter). Terms only rise, so later replies would be fewer.
func (m *model) collectAcks(s *state) {
	r := &s.read
	r.acks = setOf(r.leader)
	switch r.kind {
	case vouchedRead:
		r.acks |= setOf(s.reader)
	case roundRead:
		for n := range m.nodes {
			// All nodes have replied in term 1, before the initial state.
			if s.mayFollow(n, r.term) || m.has(oldAcksCount) && r.term == 1 {
				r.acks |= setOf(n)
			}
		}
	}
	m.emit(s, "read: %v has confirmations from %v", r.leader, r.acks)
}

// checkMajority is Raft.isMajorityWith for a vouch, and Raft.majority otherwise. Both use the
// node's latest configuration, which may be from its successor by now.
func (m *model) checkMajority(s *state) {
	r := &s.read
	voters := s.votersOf(r.leader)
	if m.has(committedConfig) && s.isReady(r.leader) {
		voters = s.termOf(r.leader).log[s.minCommitIndex(r.leader)-1].voters()
	}
	if r.kind == leaseRead {
		r.acks |= s.terms[r.term].lease
	}

	skipped := r.kind == vouchedRead && (m.has(noMajorityCheck) || m.has(nonvoterCounts) && voters.size() <= 3)
	if r.acks.isMajorityOf(voters) || skipped {
		m.emit(s, "read: %v takes %v for a majority of %v", r.leader, r.acks, voters)
	}
}

// checkTermAgain is the last check of each kind of read: member.MayLead in Raft.VouchedIndex,
// Raft.Term in Raft.confirmLeadership and Raft.indexByProbes, and Raft.leadsIn in Raft.leaseIndex.
func (m *model) checkTermAgain(s *state) {
	r := &s.read
	ok := s.leadsIn(r.leader, r.term)
	switch r.kind {
	case vouchedRead:
		ok = ok || m.has(noLastVouchCheck)
	case roundRead:
		ok = ok || m.has(noLastRoundCheck)
	case leaseRead:
		ok = (ok || m.has(noLastLeaseCheck)) && m.transferAllowsLease(&s.terms[r.term])
	}
	if ok {
		m.emit(s, "read: %v concludes that it has led in term %d", r.leader, r.term)
	}
}

// transferAllowsLease is the check of Raft.transferTerm in Raft.leaseIndex. It shares a step with
// Raft.leadsIn, which follows it: a node that still leads in the term then has also led before.
func (m *model) transferAllowsLease(t *termState) bool {
	return !t.timeoutNowSent || t.transferFailed || m.has(leaseDuringTransfer)
}

// reply checks the invariants on the read index. Replica.serveVouchedRead first refuses the vouch
// of a process whose successor is admitted in the leader's log (RollbackDetector.Replaced).
func (m *model) reply(s *state) {
	r := &s.read
	if r.byOldProcess && hasAdmission(s.logOf(r.leader)) && !m.has(noReplacedCheck) {
		return
	}
	switch {
	case r.index < r.mustSee:
		m.violate(staleRead, "%v returns index %d, but the read must see index %d", r.leader, r.index, r.mustSee)
	case r.index < s.committed && m.has(lateReadJoins):
		m.violate(staleRead, "%v returns index %d to a read that joined after index %d was committed",
			r.leader, r.index, s.committed)
	case r.index < r.applied:
		m.violate(falseDivergence, "%v returns index %d, but %v has applied index %d",
			r.leader, r.index, s.reader, r.applied)
	}
}

// readIsSafe reports whether a state has a read that cannot violate an invariant any more. The
// search skips such a state. A read changes nothing, so the same state without the read covers it.
func (m *model) readIsSafe(s *state) bool {
	r := &s.read
	if r.kind == noRead || m.has(lateReadJoins) || m.has(appliedIndexLast) && r.next <= sendVouch {
		return false
	}
	index := r.index
	if r.next <= loadCommitIndex {
		index = s.minCommitIndex(r.leader)
	}
	return index >= max(r.mustSee, r.applied)
}
