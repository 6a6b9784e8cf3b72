package consensus

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestMatchIndexRecheck(t *testing.T) {
	const peer, term = raft.ServerID("a"), 2
	var m MatchIndex
	accept := func(index uint64) func() {
		return func() { m.record(m.recipient(peer), &raft.AppendEntriesRequest{Term: term, PrevLogEntry: index}) }
	}
	for _, step := range []struct {
		name          string
		do            func()
		index, latest uint64
	}{
		{"a reply sets the index", accept(9), 9, 9},
		{"a late reply does not lower it", accept(8), 9, 9},
		{"Recheck hides it from Latest only", func() { m.Recheck(peer) }, 9, 0},
		{"the next reply replaces it", accept(3), 3, 3},
		{"later replies only raise it", accept(2), 3, 3},
		{"Forget deletes it", func() { m.Forget(peer) }, 0, 0},
	} {
		step.do()
		if index, latest := m.Index(peer, term), m.Latest(peer).Index; index != step.index || latest != step.latest {
			t.Errorf("%s: Index is %d and Latest %d, want %d and %d", step.name, index, latest, step.index, step.latest)
		}
	}
}

// A candidate can win and replicate its log before the last reply to its vote requests is recorded.
// If that reply reset the match index, a leadership transfer would wait for the next keep-alive.
func TestLateVoteKeepsMatchIndex(t *testing.T) {
	const peer, term, index = raft.ServerID("a"), 2, 9
	for _, test := range []struct {
		name     string
		voteTerm uint64
	}{
		{name: "of this election", voteTerm: term},
		{name: "of an earlier election", voteTerm: term - 1},
	} {
		t.Run(test.name, func(t *testing.T) {
			var m MatchIndex
			voter := m.recipient(peer)
			m.record(voter, &raft.AppendEntriesRequest{Term: term, PrevLogEntry: index})
			m.Recheck(peer)

			m.voted(voter, test.voteTerm)

			if got := m.Index(peer, term); got != index {
				t.Errorf("Index is %d, want %d", got, index)
			}
			if got := m.Latest(peer); got != (Match{}) {
				t.Errorf("Latest is %+v, want zero: a vote does not confirm the index", got)
			}
		})
	}
}

// A process that is credited with its predecessor's log or term would take its own disk for rolled
// back.
func TestRepliesFromBeforeAnAdmissionAreIgnored(t *testing.T) {
	request := &raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 9, PrevLogTerm: 2}
	accepted := raft.RPCResponse{Response: &raft.AppendEntriesResponse{Term: 2, Success: true}}
	for name, test := range map[string]struct {
		send  func(*Transport) error
		reply raft.RPCResponse
		match Match
	}{
		"append": {func(tr *Transport) error {
			return tr.AppendEntries("b", "b", request, new(raft.AppendEntriesResponse))
		}, accepted, Match{2, 9}},
		"pipeline": {func(tr *Transport) error { return sendOnPipeline(tr, request) }, accepted, Match{2, 9}},
		"vote": {func(tr *Transport) error {
			return tr.RequestVote("b", "b", &raft.RequestVoteRequest{Term: 2}, new(raft.RequestVoteResponse))
		}, raft.RPCResponse{Response: &raft.RequestVoteResponse{Term: 2}}, Match{2, 0}},
	} {
		for admittedMeanwhile, want := range map[bool]Match{false: test.match, true: {}} {
			synctest.Test(t, func(t *testing.T) {
				tr, dialed := leaderOnPipes(t)
				tr.Match.Forget("b")

				sent := make(chan error, 1)
				go func() { sent <- test.send(tr) }()
				peer := <-dialed

				if admittedMeanwhile {
					tr.Match.Forget("b")
				}
				_, err := peer.Write(encodedAnswer(t, test.reply))
				require.NoError(t, errors.Join(err, <-sent))

				if got := tr.Match.Latest("b"); got != want {
					t.Errorf("%s, admitted meanwhile: %v: got %+v, want %+v", name, admittedMeanwhile, got, want)
				}
			})
		}
	}
}

// sendOnPipeline sends a request to "b", and waits for the reply. raft must see a failure unless the
// match was recorded, or it would keep a pipeline whose replies never count.
func sendOnPipeline(tr *Transport, request *raft.AppendEntriesRequest) error {
	p, err := tr.AppendEntriesPipeline("b", "b")
	if err != nil {
		return err
	}
	defer p.Close()
	if _, err := p.AppendEntries(request, nil); err != nil {
		return err
	}
	reply := (<-p.Consumer()).Response()
	if index := tr.Match.Index("b", request.Term); reply.Success != (index > 0) {
		return fmt.Errorf("raft got %+v with the match index %d", reply, index)
	}
	return nil
}
