package readmodel

import (
	"fmt"
	"math/bits"
	"slices"
	"strings"
)

// The bounds of all configurations. A state has only arrays, so that it can be copied and hashed.
const (
	maxNodes = 4
	maxTerm  = 3
	maxLog   = 7
)

type nodeID uint8

func (n nodeID) String() string { return fmt.Sprintf("n%d", uint8(n)) }

// nodeSet has one bit per node.
type nodeSet uint8

func setOf(n nodeID) nodeSet { return 1 << n }

func (s nodeSet) has(n nodeID) bool { return s&setOf(n) != 0 }
func (s nodeSet) size() int         { return bits.OnesCount8(uint8(s)) }

func (s nodeSet) isMajorityOf(voters nodeSet) bool { return 2*(s&voters).size() > voters.size() }

func (s nodeSet) String() string {
	var names []string
	for n := range nodeID(maxNodes) {
		if s.has(n) {
			names = append(names, n.String())
		}
	}
	return "{" + strings.Join(names, ", ") + "}"
}

// entry is a log entry: its term, the admission flag, and the voters from this entry on.
type entry uint8

const (
	votersMask entry = 1<<maxNodes - 1
	admission  entry = 1 << maxNodes // the entry admits the reader's new process
	termShift        = maxNodes + 1
)

func newEntry(term uint8, voters nodeSet) entry { return entry(term)<<termShift | entry(voters) }

func (e entry) term() uint8     { return uint8(e >> termShift) }
func (e entry) voters() nodeSet { return nodeSet(e & votersMask) }

// commonPrefix returns how many leading entries of two logs are equal.
func commonPrefix(a, b []entry) (n uint8) {
	for int(n) < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return n
}

func hasAdmission(log []entry) bool {
	return slices.ContainsFunc(log, func(e entry) bool { return e&admission != 0 })
}

type termStatus uint8

const (
	unused termStatus = iota
	campaigning
	leading
	lost    // the candidate never led
	deposed // the leader's messages may still arrive
)

// termState is the state of a term's only candidate, which may become its leader. Actions reset
// fields that no longer matter, so that equivalent states are equal.
type termState struct {
	status termStatus
	owner  nodeID
	log    [maxLog]entry // log[0] has index 1, and is the initial configuration
	length uint8
	commit uint8 // 0 until an entry of this term is committed

	votes      nodeSet
	byTransfer bool // the vote requests have the LeadershipTransfer flag

	match [maxNodes]uint8 // 0 unless it can advance commit
	// switchPending means that the last log entry is a membership change, but the leader still uses the
	// voters before it. raft first appends and dispatches the entry, and then switches its
	// configuration (raft.go, appendConfigurationEntry). Reads and replication can run in between.
	switchPending bool

	lease          nodeSet // followers whose replies still count for the lease
	timeoutNowSent bool    // Raft.transferTerm is this term, and any voter may get the request
	transferFailed bool    // only with leaseAfterTransfer
}

func (t *termState) entries() []entry { return t.log[:t.length] }

// nodeState is the state of a node. Its log is a prefix of the log of the leader of lastTerm (Raft
// paper, section 5.3, Log Matching).
type nodeState struct {
	term       uint8
	lastTerm   uint8
	length     uint8
	stickyTerm uint8 // the term of the leader to which it sticks; 0 if its stickiness has expired
}

// replacement records that a new process with an empty disk has taken the reader's address, while
// the old process keeps running.
type replacement struct {
	happened   bool
	admittedIn uint8 // the term in which the new process was admitted, or 0

	oldTerm, oldLeaderTerm uint8 // the old process' values of term and leaderTerm
}

// state is the state of the cluster and of the read.
type state struct {
	terms [maxTerm + 1]termState
	nodes [maxNodes]nodeState
	read  read

	reader      nodeID // the follower that vouches
	leaderTerm  uint8  // the term of the latest leader that the reader has heard; see Transport.LatestLeader
	replacement replacement

	committed   uint8 // the highest index that any leader has committed
	committedIn uint8 // that leader's term

	changes, writes uint8 // how many were appended, to bound the search
}

func (s *state) logOf(n nodeID) []entry {
	return s.terms[s.nodes[n].lastTerm].log[:s.nodes[n].length]
}

// termOf returns the state of a node's current term.
func (s *state) termOf(n nodeID) *termState { return &s.terms[s.nodes[n].term] }

// isLeader is Raft.IsLeader.
func (s *state) isLeader(n nodeID) bool {
	t := s.termOf(n)
	return t.status == leading && t.owner == n
}

// leadsIn is Raft.leadsIn.
func (s *state) leadsIn(n nodeID, term uint8) bool { return s.isLeader(n) && s.nodes[n].term == term }

// isReady reports whether Raft.Term succeeds: the leader has committed an entry of its term.
func (s *state) isReady(n nodeID) bool { return s.isLeader(n) && s.termOf(n).commit > 0 }

// votersOf returns the voters in Raft.Servers, which is the latest configuration in a node's log.
func (s *state) votersOf(n nodeID) nodeSet {
	log := s.logOf(n)
	if s.isLeader(n) && s.termOf(n).switchPending {
		log = log[:len(log)-1]
	}
	return log[len(log)-1].voters()
}

// minCommitIndex returns the lowest commit index that a node can have: what it has committed as a
// leader. That is the worst case for Raft.lastCommittedWrite.
func (s *state) minCommitIndex(n nodeID) (index uint8) {
	for term := 1; term <= maxTerm; term++ {
		if t := &s.terms[term]; t.owner == n {
			index = max(index, t.commit)
		}
	}
	return index
}

// maxAppliedIndex returns the highest index that a node can have applied. That is the worst case
// for the applied index in a vouch.
func (s *state) maxAppliedIndex(n nodeID) (index uint8) {
	for term := uint8(1); term <= s.nodes[n].term; term++ {
		t := &s.terms[term]
		index = max(index, commonPrefix(s.logOf(n), t.log[:t.commit]))
	}
	return index
}

// isNewProcess reports whether a node is the process that has replaced the reader.
func (s *state) isNewProcess(n nodeID) bool { return n == s.reader && s.replacement.happened }

// mayFollow reports whether a node accepts requests of a term's leader. Member.Permit refuses them
// until a new process is admitted.
func (s *state) mayFollow(n nodeID, term uint8) bool {
	admittedIn := s.replacement.admittedIn
	return s.nodes[n].term <= term && (!s.isNewProcess(n) || admittedIn != 0 && term >= admittedIn)
}

// mayVote reports whether a node may vote or campaign in a term. A new process also needs its
// admission in its log, and a later term than that of the admission (membership/admission.go).
func (s *state) mayVote(n nodeID, term uint8) bool {
	return s.mayFollow(n, term) && (!s.isNewProcess(n) || term > s.replacement.admittedIn && hasAdmission(s.logOf(n)))
}

// becomeFollower ends a node's candidacy or leadership.
func (s *state) becomeFollower(n nodeID) {
	switch t := s.termOf(n); {
	case t.owner != n:
	case t.status == campaigning:
		*t = termState{status: lost}
	case t.status == leading:
		t.status, t.match, t.switchPending = deposed, [maxNodes]uint8{}, false
	}
}

// raiseTerm moves a node to a term, if that is later than its own.
func (s *state) raiseTerm(n nodeID, term uint8) {
	if s.nodes[n].term < term {
		s.becomeFollower(n)
		s.nodes[n].term = term
	}
}

// recordLeader is Transport.recordLeader, followed by raft's handling of the request's term.
func (s *state) recordLeader(n nodeID, term uint8) {
	s.raiseTerm(n, term)
	if n == s.reader {
		s.leaderTerm = max(s.leaderTerm, term)
	}
}

// appendEntry appends an entry to the log of its term's leader.
func (s *state) appendEntry(e entry) {
	t := &s.terms[e.term()]
	t.log[t.length] = e
	t.length++
	s.nodes[t.owner].lastTerm, s.nodes[t.owner].length = e.term(), t.length
}
