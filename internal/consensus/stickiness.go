package consensus

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// stickiness implements leader stickiness (Ongaro's thesis, section 4.2.3). A member may vote
// against its leader only after it has received no request from a leader for timeout, which is
// HeartbeatTimeout. It may vote earlier if the leader seems to have crashed; see crash.go.
//
// raft itself waits for a random time of one to three times HeartbeatTimeout. An election then
// succeeds only after a majority has waited that long. With the fixed timeout, the first election
// succeeds.
//
// Leases rely on two guarantees. For timeout after a binding request (see binding.go), a member
// neither votes for another candidate nor campaigns, unless the leader has requested a transfer.
// And a member that votes against a leader promises not to follow that leader again. raft alone
// does not guarantee this: it replies to heartbeats while its main goroutine decides to campaign,
// and from then on it has no leader and grants votes.
//
// It is safe for concurrent use.
type stickiness struct {
	timeout time.Duration

	mu           sync.Mutex
	receivedAt   time.Time // when the latest request from a leader arrived; zero if never
	boundAt      time.Time // when the latest binding one did
	gone         bool      // the leader is taken for gone; each request resets it
	leader       string    // the address of the leader of the latest term
	term         uint64    // that term
	promisedTerm uint64    // leader requests of earlier terms are refused
	pendingVotes int       // vote requests pending in raft under the promise; at 0 the promise is released
}

// recordLeader records a request from a leader. It must be called before raft sees the request. It
// returns an error while this member is voting in a later term; raft must then not see the request.
func (s *stickiness) recordLeader(from string, term uint64, binding bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if term < s.promisedTerm {
		return fmt.Errorf("this member is voting in term %d, and the request is from term %d", s.promisedTerm, term)
	}
	s.receivedAt, s.gone = time.Now(), false
	if binding {
		s.boundAt = s.receivedAt
	}
	if term >= s.term { // a delayed request must not restore an earlier leader
		s.leader, s.term = from, term
	}
	return nil
}

// lastRequest returns when the latest request of a leader arrived, zero if none has.
func (s *stickiness) lastRequest() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.receivedAt
}

// leaderGone takes the leader for gone, unless a request has arrived after the time heard.
func (s *stickiness) leaderGone(heard time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.gone = s.gone || s.receivedAt.Equal(heard)
}

// expired reports whether no leader has sent a request for the timeout. If the leader is gone, only
// binding requests count. The member may then campaign, and vote for any candidate.
func (s *stickiness) expired() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.expiredLocked()
}

// expiredLocked is expired for callers that hold the lock.
func (s *stickiness) expiredLocked() bool {
	return time.Since(s.receivedAt) >= s.timeout || s.gone && time.Since(s.boundAt) >= s.timeout
}

// allows reports whether the member may vote for a candidate. It may always vote for its leader.
func (s *stickiness) allows(candidate string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.expiredLocked() || candidate == s.leader
}

// consider reports whether raft may see a vote request. If the timeout has passed, the member also
// promises not to follow a leader of an earlier term, and promised is true. The caller must then
// call releasePromise after raft has replied. transfer means that the election is part of a
// leadership transfer.
func (s *stickiness) consider(candidate string, term uint64, transfer bool) (allowed, promised bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.expiredLocked() {
		return transfer || candidate == s.leader, false
	}
	s.promisedTerm = max(s.promisedTerm, term)
	s.pendingVotes++
	return true, true
}

// releasePromise is called after raft has replied to a vote request. Once no such request is
// pending, it lifts the promise, made in consider, to refuse leaders of earlier terms. If raft
// granted the vote, it is now in the new term, and rejects earlier terms itself.
func (s *stickiness) releasePromise() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pendingVotes--
	if s.pendingVotes == 0 {
		s.promisedTerm = 0
	}
}

// recordRequest records a request if it comes from the leader. It ignores requests from a deposed
// leader: raft rejects them, and they can continue for as long as a snapshot transfer takes.
func (t *Transport) recordRequest(request any) error {
	switch r := request.(type) {
	case *raft.AppendEntriesRequest:
		if isInjected(r) {
			return nil
		}
		return t.recordLeader(r.RPCHeader, r.Term, isBinding(r))
	case *raft.InstallSnapshotRequest:
		return t.recordLeader(r.RPCHeader, r.Term, true /* binding */)
	}
	return nil
}

// HeardLeader returns when the latest request from a leader arrived, or zero if never.
func (t *Transport) HeardLeader() time.Time { return t.stickiness.lastRequest() }

// LatestLeader returns the leader with the highest term that has sent this member a request, and
// that term. leader is "" if no request has arrived.
//
// raft's Leader and CurrentTerm are not always consistent. If a heartbeat arrives after a
// TimeoutNow, raft still names the old leader in the term of this member's own candidacy (raft.go,
// appendEntries).
func (t *Transport) LatestLeader() (leader string, term uint64) {
	t.stickiness.mu.Lock()
	defer t.stickiness.mu.Unlock()
	return t.stickiness.leader, t.stickiness.term
}

// recordLeader records a leader's request in stickiness, unless it is from an earlier term.
func (t *Transport) recordLeader(h raft.RPCHeader, term uint64, binding bool) error {
	if term < t.member.Term() {
		return nil
	}
	return t.stickiness.recordLeader(string(h.Addr), term, binding)
}

// errSticky is the error that raft gets if it asks for votes too early.
var errSticky = errors.New("received a heartbeat of the leader recently")

// mayRequestVotes returns an error until this member's stickiness has expired, except in a
// leadership transfer. At this point raft has already moved to its new term, and rejects all
// further requests from the leader.
func (t *Transport) mayRequestVotes(r *raft.RequestVoteRequest) error {
	if r.LeadershipTransfer || t.stickiness.expired() {
		return nil
	}
	return errSticky
}

// considerVote enforces leader stickiness: until that has expired, it rejects vote and pre-vote
// requests, except those of the leader and votes in a leadership transfer. Afterwards it rewrites
// the requests so that raft considers them even if raft still follows a leader. leader is the
// leader that raft knows.
func (t *Transport) considerVote(rpc raft.RPC, leader raft.ServerAddress) (_ raft.RPC, allowed bool) {
	self := raft.ServerAddress(t.config.Self)
	switch r := rpc.Command.(type) {
	case *raft.RequestPreVoteRequest:
		if !t.stickiness.allows(string(r.Addr)) || t.elections.mayPreVote() != nil {
			rpc.Respond(&raft.RequestPreVoteResponse{Term: t.member.Term()}, nil)
			return rpc, false
		}
		followsLeader := leader != "" && leader != self
		if followsLeader && t.stickiness.expired() {
			// While raft has a leader, it rejects pre-vote requests without that leader's address.
			// It uses the address for nothing else (raft.go, requestPreVote).
			r.Addr = t.EncodePeer("", leader)
		}
	case *raft.RequestVoteRequest:
		allowed, promised := t.stickiness.consider(string(r.Addr), r.Term, r.LeadershipTransfer)
		switch {
		case !allowed: // the same reply that raft gives while it has a leader
			rpc.Respond(&raft.RequestVoteResponse{Term: t.member.Term()}, nil)
			return rpc, false
		case promised: // until raft has replied, this member refuses leaders of earlier terms
			// With this flag raft votes even if it has a leader (raft.go, requestVote). A leader
			// does not vote against itself.
			r.LeadershipTransfer = r.LeadershipTransfer || leader != self
			return t.onReply(rpc, func(raft.RPCResponse) { t.stickiness.releasePromise() }), true
		}
	}
	return rpc, true
}

// bypassVoterCheck makes raft vote for candidates that are not voters in this member's own
// configuration. In Raft, a server votes without consulting its configuration (Raft paper, section
// 6): it may have missed the entry that made the candidate a voter, and its vote may be needed for
// a majority. hashicorp/raft rejects such a candidate, unless the vote request has no candidate ID.
// A pre-vote request must carry the ID of a voter (raft.go, requestVote and requestPreVote). So
// bypassVoterCheck clears or replaces the ID.
//
// Stickiness and pre-votes keep removed members from disrupting the cluster (Ongaro's thesis,
// section 4.2.3). A leadership transfer bypasses both, so raft's configuration check stays in
// effect for a transfer, and also while Member.Voter returns "".
func (t *Transport) bypassVoterCheck(request any) {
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

// onReply wraps rpc so that callback runs after raft has replied, and before the reply is sent.
func (t *Transport) onReply(rpc raft.RPC, callback func(raft.RPCResponse)) raft.RPC {
	fromRaft := make(chan raft.RPCResponse, 1)
	toSender := rpc.RespChan
	rpc.RespChan = fromRaft
	t.wg.Go(func() {
		select {
		case reply := <-fromRaft:
			callback(reply)
			toSender <- reply
		case <-t.ctx.Done():
			toSender <- raft.RPCResponse{Error: t.ctx.Err()}
		}
	})
	return rpc
}
