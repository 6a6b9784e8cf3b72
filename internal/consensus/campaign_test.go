package consensus

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// weakening permits an election at the first call of MayCampaign, and refuses it from then on.
type weakening struct {
	follower
	asked *int
}

var errWeak = errors.New("weakened")

func (w weakening) MayCampaign() error {
	if *w.asked++; *w.asked > 1 {
		return errWeak
	}
	return nil
}

// A vote that arrives after the member was weakened does not count.
func TestVoteAfterWeakening(t *testing.T) {
	voter := tcpTransport(t)
	var answering sync.WaitGroup
	defer answering.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	answering.Go(func() {
		for {
			select {
			case rpc := <-voter.Consumer():
				if _, vote := rpc.Command.(*raft.RequestVoteRequest); vote {
					rpc.Respond(&raft.RequestVoteResponse{Term: 1, Granted: true}, nil)
				} else {
					rpc.Respond(&raft.RequestPreVoteResponse{Term: 1, Granted: true}, nil)
				}
			case <-ctx.Done():
				return
			}
		}
	})
	for _, vote := range []string{"vote", "pre-vote"} {
		asked := 0
		candidate := NewTransport(TransportConfig{Self: "self", Member: weakening{asked: &asked}, HeartbeatTimeout: time.Second})
		candidate.NetworkTransport = tcpTransport(t)
		ask := func() error {
			if vote == "vote" {
				return candidate.RequestVote("voter", voter.LocalAddr(), &raft.RequestVoteRequest{Term: 1}, new(raft.RequestVoteResponse))
			}
			return candidate.RequestPreVote("voter", voter.LocalAddr(),
				&raft.RequestPreVoteRequest{Term: 1}, new(raft.RequestPreVoteResponse))
		}
		// The member is asked before the request, and again after the reply.
		if err := ask(); !errors.Is(err, errWeak) || asked != 2 {
			t.Errorf("%s: got %v after %d calls of MayCampaign, want %v after 2", vote, err, asked, errWeak)
		}
	}
}

// raft's own TimeoutNow carries no term, so a delayed request could come from any earlier leader.
func TestStandNowNeedsTerm(t *testing.T) {
	answers := make(chan raft.RPCResponse, 1)
	if !newFollower(t).refuseOrAdjust(raft.RPC{Command: &raft.TimeoutNowRequest{}, RespChan: answers}) {
		t.Fatal("raft sees it")
	}
	if a := <-answers; !errors.Is(a.Error, errNoTerm) {
		t.Errorf("the answer is %v, want %v", a.Error, errNoTerm)
	}
}
