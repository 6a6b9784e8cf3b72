package consensus_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// raft's pool keeps no connection to a former member.
func TestConnectionsToFormerMemberAreFreed(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithFixedLeader(t, nil)
		c.EndHeartbeats()
		for _, to := range []int{0, 2} {
			require.NoError(t, clustertest.RequestPreVote(c.Nodes[1], c.Nodes[to]))
		}

		require.NoError(t, c.Nodes[0].Leave(c.Ctx, c.Addrs[2]))
		require.NoError(t, c.Nodes[2].Stop(context.Background()))
		time.Sleep(30 * time.Second)

		c.Net.Cut(c.Addrs[1], c.Addrs[0]) // each dial below fails
		for _, test := range []struct {
			from, to int
			pooled   bool
		}{{0, 2, false}, {1, 2, false}, {1, 0, true}} {
			to := c.Addrs[test.to]
			pipeline, err := c.Nodes[test.from].Raft.Transport.NetworkTransport.AppendEntriesPipeline(
				raft.ServerID(to), raft.ServerAddress(to))
			if err == nil {
				require.NoError(t, pipeline.Close())
			}
			if pooled := err == nil; pooled != test.pooled {
				t.Errorf("node %d has a pooled connection to node %d: %v, want %v", test.from, test.to, pooled, test.pooled)
			}
		}
	})
}

// Pooled connections to a voter that has restarted are broken. They must not cost an election.
func TestVoteRequestsSurviveStaleConnections(t *testing.T) {
	for name, request := range map[string]func(*testing.T, *clustertest.Inspected){
		"pre-vote": func(t *testing.T, c *clustertest.Inspected) {
			require.NoError(t, clustertest.RequestPreVote(c.Nodes[1], c.Nodes[0]))
		},
		"vote": func(_ *testing.T, c *clustertest.Inspected) { c.Elect(1) },
	} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.StartWithManualElections(t, 2, nil)
				c.Net.SetLinks(memnet.Link{Delay: time.Millisecond})
				var concurrent sync.WaitGroup
				for range 8 { // fills the pool
					concurrent.Go(func() { _ = clustertest.RequestPreVote(c.Nodes[1], c.Nodes[0]) })
				}
				concurrent.Wait()
				c.Net.Shield(c.Addrs[0]) // resets the connections that it has accepted
				c.Net.Heal()
				request(t, c)
			})
		})
	}
}
