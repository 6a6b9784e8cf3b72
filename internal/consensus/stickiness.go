package consensus

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// stickiness decides when a member may vote against its leader: when it has received no request
// from a leader for timeout, which is HeartbeatTimeout (Ongaro's thesis, section 4.2.3).
//
// raft itself waits for a random time of one to three times that. An election then succeeds only
// when enough members for a majority have waited long enough. With stickiness the first election
// succeeds. Leases still hold: until timeout after a leader's request, a member votes for no other
// candidate and does not stand for election itself, unless the leader has asked for that. So a vote
// against a leader is also a promise to follow that leader no more. raft alone does not guarantee
// this: it answers heartbeats while its main goroutine decides to stand for election, and from then
// on it has no leader and grants votes.
//
// It is safe for concurrent use.
type stickiness struct {
	timeout time.Duration

	mu       sync.Mutex
	received time.Time // when the latest request of a leader arrived; zero if none has
	from     string    // the address of the leader of the latest term
	term     uint64    // that term
	promised uint64    // requests of earlier terms are refused
	votes    int       // requests under this promise that raft has not answered; at 0 it ends
}

// recordLeader records a request of a leader. It must be called before raft sees the request. If it returns
// an error, raft must not see it.
func (s *stickiness) recordLeader(from string, term uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if term < s.promised {
		return fmt.Errorf("it votes in term %d, and the request is of term %d", s.promised, term)
	}
	s.received = time.Now()
	if term >= s.term { // a late request does not bring an earlier leader back
		s.from, s.term = from, term
	}
	return nil
}

// lastRequest returns when the latest request of a leader arrived, zero if none has.
func (s *stickiness) lastRequest() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.received
}

// over reports whether the member may stand for election and vote for any candidate.
func (s *stickiness) over() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.isOver()
}

// isOver is over for callers that hold the lock.
func (s *stickiness) isOver() bool { return time.Since(s.received) >= s.timeout }

// allows reports whether the member may vote for a candidate. It may always vote for its leader.
func (s *stickiness) allows(candidate string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.isOver() || candidate == s.from
}

// consider reports whether raft may see a vote request. If the timeout has passed, the member
// promises not to follow a leader of an earlier term, and settled must be called when raft has
// answered. handedOver means that the leader has asked for the election.
func (s *stickiness) consider(candidate string, term uint64, handedOver bool) (may, promised bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.isOver() {
		return handedOver || candidate == s.from, false
	}
	s.promised = max(s.promised, term)
	s.votes++
	return true, true
}

// settled ends a promise. If raft has granted the vote, it has the new term and rejects earlier
// ones itself.
func (s *stickiness) settled() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.votes--; s.votes == 0 {
		s.promised = 0
	}
}

// recordRequest records a request if it is one of the leader. It ignores those of a replaced leader: raft rejects
// them, and they can continue for as long as a snapshot transfer.
func (t *Transport) recordRequest(request any) error {
	switch r := request.(type) {
	case *raft.AppendEntriesRequest:
		return t.recordLeader(r.RPCHeader, r.Term)
	case *raft.InstallSnapshotRequest:
		return t.recordLeader(r.RPCHeader, r.Term)
	}
	return nil
}

// HeardLeader returns when the latest request of a leader arrived, zero if none has.
func (t *Transport) HeardLeader() time.Time { return t.stickiness.lastRequest() }

// LatestLeader returns the leader of the latest term from which a request has arrived, "" if there was none.
//
// raft's Leader and CurrentTerm do not always belong together: if a heartbeat arrives after a TimeoutNow, the old leader is still
// named in the term of this member's own candidacy (raft.go, appendEntries).
func (t *Transport) LatestLeader() (leader string, term uint64) {
	t.stickiness.mu.Lock()
	defer t.stickiness.mu.Unlock()
	return t.stickiness.from, t.stickiness.term
}

func (t *Transport) recordLeader(h raft.RPCHeader, term uint64) error {
	if term < t.member.Term() {
		return nil
	}
	return t.stickiness.recordLeader(string(h.Addr), term)
}

// errSticky is the error that raft gets if it asks for votes too early.
var errSticky = errors.New("received a heartbeat of the leader recently")

// mayStand returns an error while vote requests of this member would break its own stickiness. raft
// already has its new term by then, and rejects all later requests of the leader.
func (t *Transport) mayStand(r *raft.RequestVoteRequest) error {
	if r.LeadershipTransfer || t.stickiness.over() {
		return nil
	}
	return errSticky
}

// considerVote rejects vote requests that would break this member's stickiness. It makes raft grant
// others even if raft would still wait for leader, which is the one that raft knows.
func (t *Transport) considerVote(rpc raft.RPC, leader raft.ServerAddress) (_ raft.RPC, may bool) {
	self := raft.ServerAddress(t.config.Self)
	switch r := rpc.Command.(type) {
	case *raft.RequestPreVoteRequest:
		if !t.stickiness.allows(string(r.Addr)) || t.elections.mayPreVote() != nil {
			rpc.Respond(&raft.RequestPreVoteResponse{Term: t.member.Term()}, nil)
			return rpc, false
		}
		if leader != "" && leader != self && t.stickiness.over() {
			// While raft has a leader, it rejects pre-vote requests without that leader's address.
			// It uses the address for nothing else (raft.go, requestPreVote).
			r.Addr = t.EncodePeer("", leader)
		}
	case *raft.RequestVoteRequest:
		may, promised := t.stickiness.consider(string(r.Addr), r.Term, r.LeadershipTransfer)
		switch {
		case !may: // the answer that raft gives while it has a leader
			rpc.Respond(&raft.RequestVoteResponse{Term: t.member.Term()}, nil)
			return rpc, false
		case promised:
			// With this flag raft votes even if it has a leader (raft.go, requestVote). A leader
			// does not vote against itself.
			r.LeadershipTransfer = r.LeadershipTransfer || leader != self
			return t.untilAnswered(rpc, t.stickiness.settled), true
		}
	}
	return rpc, true
}

// nameVoter makes raft vote for candidates that are not voters in this member's own configuration.
// In Raft a server votes without consulting its configuration (the paper, section 6): it may have
// missed the entry that made the candidate a voter, and its vote may be needed for a majority.
// hashicorp/raft rejects such a candidate, unless the request names none. A pre-vote request must
// name a voter (raft.go, requestVote and requestPreVote).
//
// Stickiness and pre-votes prevent removed members from disturbing the cluster (Ongaro's thesis,
// section 4.2.3). A leadership transfer bypasses both, so raft checks the configuration then. It
// also does so while Voter returns "".
func (t *Transport) nameVoter(request any) {
	switch r := request.(type) {
	case *raft.RequestPreVoteRequest:
		if voter := t.member.Voter(); voter != "" {
			r.ID = []byte(voter)
		}
	case *raft.RequestVoteRequest:
		if !r.LeadershipTransfer && t.member.Voter() != "" {
			r.ID = nil
		}
	}
}

// untilAnswered calls then when raft has answered a request, before the answer is sent.
func (t *Transport) untilAnswered(rpc raft.RPC, then func()) raft.RPC {
	answers := make(chan raft.RPCResponse, 1)
	answer := rpc.RespChan
	rpc.RespChan = answers
	t.wg.Go(func() {
		select {
		case a := <-answers:
			then()
			answer <- a
		case <-t.ctx.Done():
			answer <- raft.RPCResponse{Error: t.ctx.Err()}
		}
	})
	return rpc
}
