package consensus

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// Leases rely on this: after a node has accepted a request of a leader, it votes for no other
// candidate until the timeout has passed. After such a vote it accepts no more requests of that
// leader.
func TestStickiness(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &stickiness{timeout: time.Second}

		// leaves reports whether the node votes for another candidate and, if so, checks that it
		// has made a promise.
		leaves := func(term uint64) bool {
			t.Helper()
			may, promised := l.consider("other", term, false)
			if may != promised {
				t.Errorf("a vote is allowed: %v, with a promise: %v; want both or neither", may, promised)
			}
			return may
		}
		leader := func(term uint64) error { return l.recordLeader("leader", term, true) }

		if !l.expired() || !leaves(2) {
			t.Error("it waits for a leader from which it has received nothing")
		}
		l.releasePromise()

		require.NoError(t, leader(2))
		time.Sleep(l.timeout - 1)
		if l.expired() || leaves(3) {
			t.Error("it leaves before the timeout")
		}

		require.NoError(t, leader(2)) // it has promised nothing
		time.Sleep(l.timeout)
		if !l.expired() {
			t.Error("its stickiness has no end")
		}
		require.NoError(t, leader(2)) // expired makes no promise

		for name, vote := range map[string]func() (bool, bool){
			"the leader itself":        func() (bool, bool) { return l.consider("leader", 3, false) },
			"the target of a transfer": func() (bool, bool) { return l.consider("other", 3, true) },
		} {
			if may, promised := vote(); !may || promised {
				t.Errorf("%s: may vote: %v, promised: %v; want a vote without a promise", name, may, promised)
			}
		}

		time.Sleep(l.timeout)
		if !leaves(4) {
			t.Fatal("it does not leave")
		}
		if leader(3) == nil {
			t.Error("it follows one of an earlier term than it votes in")
		}

		if !leaves(4) { // a second candidate asks in the same term
			t.Fatal("it does not leave")
		}
		l.releasePromise()
		if leader(3) == nil {
			t.Error("the reply to one vote request released the promise for a second request")
		}
		l.releasePromise()
		require.NoError(t, leader(3)) // which raft refuses
	})
}

// follower is a member in term 2 that knows no leader, and permits everything.
type follower struct{}

func (follower) Leader() raft.ServerAddress                      { return "" }
func (follower) Term() uint64                                    { return 2 }
func (follower) Voter() raft.ServerID                            { return "" }
func (follower) Permit(any) error                                { return nil }
func (follower) MayCampaign() error                              { return nil }
func (follower) MayLead(uint64) error                            { return nil }
func (follower) Stays() bool                                     { return false }
func (follower) WaitForBusyLeader()                              {}
func (follower) MayWait(raft.ServerID, uint64) bool              { return false }
func (follower) MayFollow(context.Context, string, uint64) error { return nil }

// newFollower returns the transport of a follower without connections.
func newFollower(t *testing.T) *Transport {
	tr := NewTransport(TransportConfig{Self: "self", Member: follower{}, HeartbeatTimeout: time.Second})
	tr.NetworkTransport = raft.NewNetworkTransport(deadStream{make(chan struct{})}, 1, time.Second, io.Discard)
	t.Cleanup(func() {
		require.NoError(t, tr.NetworkTransport.Close())
		tr.cancel()
		tr.wg.Wait()
	})
	return tr
}

func headerFrom(address string) raft.RPCHeader { return raft.RPCHeader{Addr: []byte(address)} }

// refusesVote reports whether the transport rejects a vote request. raft, which knows no leader
// here, would grant the vote.
func (t *Transport) refusesVote(request any) bool {
	answers := make(chan raft.RPCResponse, 1)
	rpc, may := t.considerVote(raft.RPC{Command: request, RespChan: answers}, "")
	if may {
		rpc.Respond(nil, nil)
	}
	switch r := (<-answers).Response.(type) {
	case *raft.RequestVoteResponse:
		return !r.Granted && r.Term == t.member.Term()
	case *raft.RequestPreVoteResponse:
		return !r.Granted && r.Term == t.member.Term()
	}
	return false
}

// suppressesVote reports whether the transport refuses to send a vote request.
func (t *Transport) suppressesVote(r *raft.RequestVoteRequest) bool {
	return errors.Is(t.RequestVote("other", "other", r, new(raft.RequestVoteResponse)), errSticky)
}

// raft replies to a leader's heartbeats while its main goroutine decides to campaign. From then on
// it has no leader, and grants votes to other candidates. In this test, raft never has a leader.
func TestStickinessDoesNotDependOnRaft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newFollower(t)
		check := func(when string, sticky bool) {
			t.Helper()
			for name, got := range map[string]bool{
				"vote":     tr.refusesVote(&raft.RequestVoteRequest{RPCHeader: headerFrom("other"), Term: 3}),
				"pre-vote": tr.refusesVote(&raft.RequestPreVoteRequest{RPCHeader: headerFrom("other"), Term: 3}),
				"stand":    tr.suppressesVote(&raft.RequestVoteRequest{Term: 3}),
			} {
				if got != sticky {
					t.Errorf("%s: %s refused: %v, want %v", when, name, got, sticky)
				}
			}
			if tr.refusesVote(&raft.RequestVoteRequest{RPCHeader: headerFrom("other"), Term: 3, LeadershipTransfer: true}) {
				t.Errorf("%s: no vote for the target of a transfer", when)
			}
			if tr.refusesVote(&raft.RequestVoteRequest{RPCHeader: headerFrom("leader"), Term: 3}) {
				t.Errorf("%s: no vote for the leader itself", when)
			}
		}

		check("before a request of a leader", false)
		require.NoError(t, tr.recordRequest(&raft.AppendEntriesRequest{RPCHeader: headerFrom("leader"), Term: 2}))
		check("after that", true)
		time.Sleep(tr.stickiness.timeout - 1)
		check("soon after that", true)
		time.Sleep(1 * time.Nanosecond)
		check("after a HeartbeatTimeout", false)

		require.NoError(t, tr.recordRequest(&raft.AppendEntriesRequest{RPCHeader: headerFrom("old"), Term: 1}))
		check("after a request of a replaced leader", false)
		require.NoError(t, tr.stickiness.recordLeader("old", 1, true)) // it arrived before the new leader's first request
		if leader, term := tr.LatestLeader(); leader != "leader" || term != 2 {
			t.Errorf("the latest leader is %s, of term %d; want \"leader\", of term 2", leader, term)
		}

		time.Sleep(tr.stickiness.timeout)
		require.NoError(t, tr.recordRequest(&raft.InstallSnapshotRequest{RPCHeader: headerFrom("leader"), Term: 2}))
		check("after a snapshot transfer", true)
	})
}

// A node that was asked to take over leadership, and did not, has no privileges in later terms.
func TestLeadershipTransferFlagIsForOneTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newFollower(t)
		require.NoError(t, tr.recordRequest(&raft.AppendEntriesRequest{RPCHeader: headerFrom("leader"), Term: 2}))
		tr.transferTerm.Store(2)
		if tr.suppressesVote(&raft.RequestVoteRequest{Term: 3, LeadershipTransfer: true}) {
			t.Error("it cannot take over")
		}
		if !tr.suppressesVote(&raft.RequestVoteRequest{Term: 4, LeadershipTransfer: true}) {
			t.Error("the mark is for later terms too")
		}
	})
}

// deadStream has no connections.
type deadStream struct{ closed chan struct{} }

func (s deadStream) Accept() (net.Conn, error) { <-s.closed; return nil, net.ErrClosed }
func (s deadStream) Close() error              { close(s.closed); return nil }
func (s deadStream) Addr() net.Addr            { return address("dead") }
func (s deadStream) Dial(raft.ServerAddress, time.Duration) (net.Conn, error) {
	return nil, net.ErrClosed
}
