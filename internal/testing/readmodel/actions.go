package readmodel

import "slices"

// This file has the actions of the cluster; read.go has those of the read. An action checks its
// preconditions, changes its own copy of the state, and passes that copy to model.emit.

// actions emits all successors of a state.
func (m *model) actions(s *state) {
	if s.read.kind == noRead {
		m.beginReads(s)
	} else {
		m.advanceRead(*s)
	}

	for term := uint8(1); term <= m.terms; term++ {
		switch s.terms[term].status {
		case unused, campaigning:
			m.electionActions(s, term)
		case leading:
			m.followerActions(s, term)
			m.leaderActions(s, term)
		case deposed:
			m.followerActions(s, term)
		}
	}

	m.faultActions(s)
}

func (m *model) electionActions(s *state, term uint8) {
	t := &s.terms[term]
	for n := range m.nodes {
		switch {
		case !s.mayVote(n, term):
		case t.status == unused:
			m.campaign(*s, n, term)
		case !t.votes.has(n):
			m.vote(*s, n, term)
		}
	}

	if t.status == campaigning && t.votes.isMajorityOf(s.votersOf(t.owner)) {
		m.win(*s, term)
	}
}

// campaign makes a voter the candidate of a term. A sticky node campaigns only at its leader's
// request (Transport.mayRequestVotes).
func (m *model) campaign(s state, n nodeID, term uint8) {
	node, byTransfer := s.nodes[n], m.askedToCampaign(&s, n, term)
	sticky := node.stickyTerm != 0 && !byTransfer && !m.has(stickyNodeCampaigns)
	if node.term >= term || !s.votersOf(n).has(n) || sticky {
		return
	}

	s.raiseTerm(n, term)
	s.terms[term] = termState{
		status:     campaigning,
		owner:      n,
		votes:      setOf(n),
		length:     node.length,
		byTransfer: byTransfer,
	}
	copy(s.terms[term].log[:], s.logOf(n))
	if byTransfer {
		m.emit(&s, "%v receives TimeoutNow, and campaigns in term %d", n, term)
	} else {
		m.emit(&s, "%v campaigns in term %d", n, term)
	}
}

// askedToCampaign reports whether a TimeoutNow lets a node campaign in a term. The request may be
// delayed without bound, but counts only for the term after its sender's (Transport.Campaign and
// Transport.dropStaleTransferFlag).
func (m *model) askedToCampaign(s *state, n nodeID, term uint8) bool {
	return s.terms[term-1].timeoutNowSent && s.nodes[n].term == term-1 ||
		m.has(staleTransferFlag) && s.terms[1].timeoutNowSent
}

// vote grants a vote to a candidate whose log is up to date (Raft paper, section 5.4.1), if
// stickiness.consider allows it. The voter ignores its configuration (Transport.bypassVoterCheck).
func (m *model) vote(s state, n nodeID, term uint8) {
	t, node := &s.terms[term], s.nodes[n]
	lastTerm := t.log[t.length-1].term()
	upToDate := lastTerm > node.lastTerm || lastTerm == node.lastTerm && t.length >= node.length
	allowed := node.stickyTerm == 0 || s.terms[node.stickyTerm].owner == t.owner || t.byTransfer
	if !upToDate || !allowed {
		return
	}

	s.raiseTerm(n, term)
	t.votes |= setOf(n)
	m.emit(&s, "%v votes for %v in term %d", n, t.owner, term)
}

// win makes a candidate the leader, which appends a no-op entry.
func (m *model) win(s state, term uint8) {
	t := &s.terms[term]
	t.status, t.votes, t.byTransfer = leading, 0, false
	s.appendEntry(newEntry(term, s.votersOf(t.owner)))
	m.emit(&s, "%v wins term %d, and appends a no-op at index %d", t.owner, term, t.length)
}

// followerActions delivers the requests of a term's leader, which may be deposed.
func (m *model) followerActions(s *state, term uint8) {
	t := &s.terms[term]
	for n := range m.nodes {
		if n == t.owner || !s.mayFollow(n, term) {
			continue
		}
		for index := commonPrefix(s.logOf(n), t.entries()) + 1; index <= t.length; index++ {
			m.acceptEntries(*s, n, term, index)
		}
		// A heartbeat matters only if it extends a lease, or tells the reader who leads.
		if m.leases && t.status == leading || !m.leases && n == s.reader {
			m.acceptHeartbeat(*s, n, term)
		}
		if m.leases {
			m.acceptNotBinding(*s, n, term)
		}
	}
}

// acceptEntries replaces a follower's log with the leader's, up to an index.
func (m *model) acceptEntries(s state, n nodeID, term, index uint8) {
	t := &s.terms[term]
	lastTerm := t.log[index-1].term()
	s.recordLeader(n, term)
	s.nodes[n].lastTerm, s.nodes[n].length = lastTerm, index
	if t.status == leading && lastTerm == term && index > t.commit {
		t.match[n] = index
	}
	m.emit(&s, "%v accepts entries up to index %d from %v in term %d", n, index, t.owner, term)
}

// acceptHeartbeat is stickiness.recordLeader on the follower, and Acks.record on the leader.
func (m *model) acceptHeartbeat(s state, n nodeID, term uint8) {
	s.recordLeader(n, term)
	if m.leases {
		s.nodes[n].stickyTerm = term
		s.terms[term].lease |= setOf(n)
	}
	m.emit(&s, "%v accepts a heartbeat from %v in term %d", n, s.terms[term].owner, term)
}

// acceptNotBinding is acceptHeartbeat for a request with the notBindingMark. The follower may take
// its leader for gone at any time, so the request starts no stickiness. A follower that is still
// bound may from now on vote for the sender (stickiness.allows).
func (m *model) acceptNotBinding(s state, n nodeID, term uint8) {
	s.recordLeader(n, term)
	switch {
	case m.has(markEndsPromise):
		s.nodes[n].stickyTerm = 0
	case s.nodes[n].stickyTerm != 0:
		s.nodes[n].stickyTerm = term
	}
	if m.has(markedReplyCounts) {
		s.terms[term].lease |= setOf(n)
	}
	m.emit(&s, "%v accepts a request that is not binding from %v in term %d", n, s.terms[term].owner, term)
}

func (m *model) leaderActions(s *state, term uint8) {
	t := &s.terms[term]
	for index := t.commit + 1; index <= t.length; index++ {
		if mayCommit(s, term, index) {
			m.commit(*s, term, index)
		}
	}

	m.stepDown(*s, t.owner)
	if t.switchPending { // raft's main goroutine does nothing else until it has switched
		m.switchConfig(*s, term)
		return
	}

	if m.leases {
		m.sendTimeoutNow(*s, term)
		m.failTransfer(*s, term)
	}

	if laterNoOps := m.terms - term; t.length+laterNoOps == maxLog {
		return
	}
	m.appendWrite(*s, term)
	m.appendAdmission(*s, term)
	if mayChangeVoters(s, term) {
		for n := range m.nodes {
			m.toggleVoter(*s, term, n)
		}
	}
}

// mayCommit reports whether a majority has an entry of the leader's own term (Raft paper, section
// 5.4.2). A membership change commits only after raft has switched to it.
func mayCommit(s *state, term, index uint8) bool {
	t := &s.terms[term]
	replicas := setOf(t.owner)
	for n, match := range t.match {
		if match >= index {
			replicas |= setOf(nodeID(n))
		}
	}
	pendingChange := t.switchPending && index == t.length
	return t.log[index-1].term() == term && replicas.isMajorityOf(s.votersOf(t.owner)) && !pendingChange
}

// commit advances the leader's commit index, and acknowledges the entries.
func (m *model) commit(s state, term, index uint8) {
	t := &s.terms[term]
	if both := min(index, s.committed); !slices.Equal(t.log[:both], s.terms[s.committedIn].log[:both]) {
		m.violate(lostEntry, "%v commits index %d, and its log differs from that of term %d",
			t.owner, index, s.committedIn)
	}

	t.commit = index
	for n, match := range t.match {
		if match <= index {
			t.match[n] = 0
		}
	}
	if index > s.committed {
		s.committed, s.committedIn = index, term
	}
	if r := &s.replacement; r.happened && r.admittedIn == 0 && hasAdmission(t.log[:index]) {
		r.admittedIn = term
	}

	m.emit(&s, "%v commits index %d in term %d", t.owner, index, term)
}

// stepDown ends a leadership for any reason, including a restart.
func (m *model) stepDown(s state, leader nodeID) {
	s.becomeFollower(leader)
	m.emit(&s, "%v steps down", leader)
}

// switchConfig is the second half of raft's appendConfigurationEntry. Replication of the entry has
// already begun.
func (m *model) switchConfig(s state, term uint8) {
	t := &s.terms[term]
	t.switchPending = false
	m.emit(&s, "%v switches to the voters %v", t.owner, s.votersOf(t.owner))
}

// sendTimeoutNow is Raft.awaitElection, which sets Raft.transferTerm before its first request. The
// earlier phases of a transfer only pause writes, so they need no action. Nor does a request that
// can never start an election.
func (m *model) sendTimeoutNow(s state, term uint8) {
	if t := &s.terms[term]; !t.timeoutNowSent {
		t.timeoutNowSent = true
		m.emit(&s, "%v sends TimeoutNow in term %d", t.owner, term)
	}
}

// failTransfer is a timeout of Raft.awaitElection before any node has campaigned. It changes
// nothing, except with leaseAfterTransfer.
func (m *model) failTransfer(s state, term uint8) {
	t := &s.terms[term]
	if m.has(leaseAfterTransfer) && t.timeoutNowSent && term < m.terms && s.terms[term+1].status == unused {
		t.transferFailed = true
		m.emit(&s, "%v gives up the transfer, and enables lease reads again", t.owner)
	}
}

func (m *model) appendWrite(s state, term uint8) {
	t := &s.terms[term]
	if s.writes < m.writes {
		s.writes++
		s.appendEntry(newEntry(term, s.votersOf(t.owner)))
		m.emit(&s, "%v appends a write at index %d", t.owner, t.length)
	}
}

// appendAdmission admits the reader's new process (membership/admit.go).
func (m *model) appendAdmission(s state, term uint8) {
	if t := &s.terms[term]; s.replacement.happened && !hasAdmission(t.entries()) {
		s.appendEntry(newEntry(term, s.votersOf(t.owner)) | admission)
		m.emit(&s, "%v appends the admission of the new %v at index %d", t.owner, s.reader, t.length)
	}
}

// mayChangeVoters reports whether a leader is a voter, and has committed both an entry of its term
// and its latest configuration (raft.go, configurationChangeChIfStable).
func mayChangeVoters(s *state, term uint8) bool {
	t := &s.terms[term]
	voters := s.votersOf(t.owner)
	differs := func(e entry) bool { return e.voters() != voters }
	return t.commit > 0 && voters.has(t.owner) && !slices.ContainsFunc(t.log[t.commit-1:t.length], differs)
}

// toggleVoter promotes or demotes one node (Ongaro's thesis, section 4.1). It is the first half of
// raft's appendConfigurationEntry.
func (m *model) toggleVoter(s state, term uint8, n nodeID) {
	t := &s.terms[term]
	if voters := s.votersOf(t.owner) ^ setOf(n); s.changes < m.changes && voters != 0 {
		s.changes++
		s.appendEntry(newEntry(term, voters))
		t.switchPending = true
		m.emit(&s, "%v appends the voters %v at index %d", t.owner, voters, t.length)
	}
}

func (m *model) faultActions(s *state) {
	if !m.leases && s.read.kind == noRead {
		m.restartReader(*s)
	}
	if m.has(termFalls) {
		m.lowerReaderTerm(*s)
	}
	if m.replace && !s.replacement.happened && s.read.kind == noRead {
		m.replaceReader(*s)
	}

	for n := range m.nodes {
		if s.nodes[n].stickyTerm != 0 {
			m.expireStickiness(*s, n)
		}
	}
}

// restartReader makes the reader forget its latest leader. A restart of another node loses only its
// leadership and its reads, which stepDown covers.
func (m *model) restartReader(s state) {
	s.becomeFollower(s.reader)
	s.leaderTerm = 0
	m.emit(&s, "%v restarts", s.reader)
}

// lowerReaderTerm is the race in raft that consensus.termStore prevents.
func (m *model) lowerReaderTerm(s state) {
	if node := &s.nodes[s.reader]; node.term > 1 && !s.isLeader(s.reader) {
		s.becomeFollower(s.reader)
		node.term--
		m.emit(&s, "the term of %v falls to %d", s.reader, node.term)
	}
}

// replaceReader starts a process with an empty disk at the reader's address.
func (m *model) replaceReader(s state) {
	s.becomeFollower(s.reader)
	s.replacement = replacement{happened: true, oldTerm: s.nodes[s.reader].term, oldLeaderTerm: s.leaderTerm}
	s.nodes[s.reader], s.leaderTerm = nodeState{length: 1}, 0
	m.emit(&s, "a new process replaces %v, and the old one keeps running", s.reader)
}

// expireStickiness makes stickiness.expired true. By then the follower's replies count for no lease
// (Raft.leaseDuration). A restart is no shortcut: the node waits for admission.noVotesUntil.
func (m *model) expireStickiness(s state, n nodeID) {
	s.nodes[n].stickyTerm = 0
	if m.has(restartedNodeVotes) {
		s.becomeFollower(n)
		m.emit(&s, "%v restarts, and forgets its stickiness", n)
	}
	for term := range s.terms {
		s.terms[term].lease &^= setOf(n)
	}
	m.emit(&s, "the stickiness of %v expires", n)
}
