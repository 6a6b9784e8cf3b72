package consensus_test

import (
	"errors"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A deposed leader sends no more entries. raft itself would keep sending the entries that a
// follower lacks, from a log that the new leader may have overwritten.
func TestDeposedLeaderSendsNothing(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithManualElections(t, 3, nil)
		old, to := c.Nodes[0], c.Nodes[2]
		id, addr := raft.ServerID(to.Address()), raft.ServerAddress(to.Address())
		pipeline, err := old.Raft.Transport.AppendEntriesPipeline(id, addr)
		require.NoError(t, err)
		defer pipeline.Close()
		request := &raft.AppendEntriesRequest{RPCHeader: c.Header(0), Term: old.Raft.CurrentTerm()}
		require.NoError(t, old.Raft.Transport.AppendEntries(id, addr, request, &raft.AppendEntriesResponse{}))

		clustertest.Until(t, "the next one can win", func() bool { return c.Nodes[1].Raft.LastIndex() == old.Raft.LastIndex() })
		c.Elect(1)
		clustertest.Until(t, "the old leader knows", func() bool { return old.Raft.CurrentTerm() > request.Term })
		if err := old.Raft.Transport.AppendEntries(id, addr, request,
			&raft.AppendEntriesResponse{}); !errors.Is(err, consensus.ErrDeposed) {
			t.Errorf("a single request of the old term: got %v, want ErrDeposed", err)
		}
		if _, err := pipeline.AppendEntries(request, &raft.AppendEntriesResponse{}); !errors.Is(err, consensus.ErrDeposed) {
			t.Errorf("a pipelined request of the old term: got %v, want ErrDeposed", err)
		}
	})
}

// If raft refuses a command because the node is not the leader, the error is ErrNoLeader, so that
// callers retry at the leader.
func TestFollowerRefusesLeaderRequests(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithManualElections(t, 3, nil)
		_, err := c.Nodes[1].Replica.Propose(c.Ctx, command.EncodeAdmit(c.Addrs[1], []byte("another process.")))
		if !errors.Is(err, skiff.ErrNotApplied) || !errors.Is(err, skiff.ErrNoLeader) {
			t.Errorf("got %v, want ErrNotApplied and ErrNoLeader", err)
		}
	})
}
