package consensus

import (
	"context"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// A poll is a pre-vote that a follower holds outside raft, when it takes its leader for gone; see
// crash.go. If raft's own pre-vote failed, raft would drop its leader, miss its turn, and wait for
// one or two election timeouts.

// pollTerm marks a pre-vote request as a poll.
const pollTerm = 0

// wouldWin polls the voters, and reports whether a majority would elect this member.
func (r *Raft) wouldWin(ctx context.Context, leader string) bool {
	t := r.Transport
	var last raft.Log
	if t.log.GetLog(r.LastIndex(), &last) != nil {
		return false
	}
	request := raft.RequestPreVoteRequest{
		RPCHeader:    t.header(),
		Term:         r.CurrentTerm() + 1,
		LastLogIndex: last.Index,
		LastLogTerm:  last.Term,
	}

	others := r.OtherVoters()
	replies := make(chan bool, len(others))
	for _, voter := range others {
		t.wg.Go(func() { replies <- string(voter.ID) != leader && r.awaitPreVote(ctx, voter, leader, request) })
	}

	missing := (len(others) + 1) / 2 // with this member, a majority
	for pending := len(others); 0 < missing && missing <= pending; pending-- {
		select {
		case granted := <-replies:
			if granted {
				missing--
			}
		case <-ctx.Done():
			return false
		}
	}
	return missing == 0
}

// awaitPreVote reports whether a voter grants a pre-vote while leader is gone. It repeats a refused
// request, because the voter may notice the crash later. It gives up after an error, which suggests
// that the network is at fault.
func (r *Raft) awaitPreVote(
	ctx context.Context, voter raft.Server, leader string, request raft.RequestPreVoteRequest,
) bool {
	halfATurn := r.config.HeartbeatTimeout / crashTurnsPerTimeout / 2
	for backoff := halfATurn; r.isGone(leader); backoff *= 2 {
		granted, err := r.Transport.poll(voter, request)
		if granted || err != nil || !syncutil.Sleep(ctx, backoff) {
			return granted
		}
	}
	return false
}

// poll sends a pre-vote request as a poll, unless this member must not campaign.
func (t *Transport) poll(voter raft.Server, request raft.RequestPreVoteRequest) (granted bool, err error) {
	if err := t.mayRequestPreVotes(&request); err != nil {
		return false, err
	}

	request.Term = pollTerm
	t.openSpareConnection(voter.ID, voter.Address, request)
	var reply raft.RequestPreVoteResponse
	err = t.requestPreVote(voter.ID, voter.Address, &request, &reply)
	return err == nil && reply.Granted, err
}

// answerPoll handles a poll as a pre-vote request for this member's next term. It first checks that
// the leader's port is still closed: a live leader takes a while to reconnect, so proxies that
// restart one after the other could add up to a majority.
func (t *Transport) answerPoll(rpc raft.RPC, request *raft.RequestPreVoteRequest) {
	leader, _ := t.LatestLeader()
	if leader == "" || !t.stickiness.expired() || !t.portIsClosed(t.ctx, leader) {
		rpc.Respond(&raft.RequestPreVoteResponse{Term: t.member.Term()}, nil)
		return
	}

	request.Term = t.member.Term() + 1
	t.handle(t.yieldIfGranted(rpc, true /* isPoll */))
}
