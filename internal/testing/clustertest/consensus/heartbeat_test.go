package consensus_test

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A leader that is about to append an entry learns from a heartbeat that it was replaced. It must
// not append the entry in the new term.
func TestHeartbeatOfLaterTerm(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, _ := newWithSlowLog(t, 3)
		old, next := c.Nodes[0], c.Nodes[1]
		c.Net.Cut(old.Address(), next.Address())
		c.Net.Cut(next.Address(), old.Address())
		c.Elect(1)
		synctest.Wait()

		at := old.Raft.LastIndex() + 1
		heartbeat := &raft.AppendEntriesRequest{RPCHeader: c.Header(1), Term: next.Raft.CurrentTerm()}
		require.NoError(t, c.Nodes[2].Raft.Transport.NetworkTransport.AppendEntries(
			raft.ServerID(old.Address()), raft.ServerAddress(old.Address()), heartbeat,
			&raft.AppendEntriesResponse{}))
		if err := addNonvoter(c.Ctx, old, "/ip4/10.0.0.9/tcp/9490"); err == nil {
			t.Error("the deposed leader added a member")
		}

		c.Net.Heal()
		require.NoError(t, next.DB().Put([]byte("k"), nil, nil)) // the new leader's log may not reach index at yet
		require.NoError(t, old.ReadConsensus(c.Ctx))

		var theirs, its raft.Log
		require.NoError(t, next.Log.GetLog(at, &theirs))
		require.NoError(t, old.Log.GetLog(at, &its))
		if its.Type != theirs.Type {
			t.Errorf("entry %d of the old leader is a %v of term %d, want a %v, as the new leader has in term %d",
				at, its.Type, its.Term, theirs.Type, theirs.Term)
		}
	})
}

// addNonvoter adds a nonvoter that is not running.
func addNonvoter(ctx context.Context, leader *clustertest.Node, address string) error {
	return leader.Raft.Reconfigure(ctx, "", func([]raft.Server) (consensus.Change, error) {
		return consensus.Change{Kind: consensus.AddNonvoter, Server: address}, nil
	})
}
