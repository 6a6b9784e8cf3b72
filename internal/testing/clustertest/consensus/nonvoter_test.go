package consensus_test

import (
	"context"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// Replies from nonvoters do not confirm leadership, because a new leader can be elected without
// them. Here the old leader, whose clock has stopped, is partitioned together with two nonvoters.
// Counting them would give it three of five nodes.
func TestNonvotersDoNotCountForLease(t *testing.T) {
	testmode.OnlyFull(t)
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithFixedLeader(t, clustertest.OnlyFirst(func(s *clustertest.Start) {
			s.HeartbeatTimeout, s.LeaderLease, s.RPCTimeout = time.Minute, time.Second, time.Minute
		}))
		old := c.Nodes[0]
		replicas := []string{"/ip4/10.0.0.4/tcp/9490", "/ip4/10.0.0.5/tcp/9490"}
		for _, addr := range replicas {
			clustertest.StartNode(t, context.Background(), addr, skiff.Options{
				InMemory:         true,
				AwaitJoin:        true,
				Transport:        c.Net.Host(addr),
				HeartbeatTimeout: 150 * time.Millisecond,
			})
			require.NoError(t, old.Join(c.Ctx, addr, skiff.AsNonvoter))
		}
		simulateStoppedClock(c, replicas...)
		time.Sleep(20 * time.Second) // raft sends heartbeats to all members

		c.Net.Partition(append(c.Addrs, replicas...), append(replicas, c.Addrs[0]), c.Addrs[1:])
		c.Put(1, "after")
		if old.Raft.State() != raft.Leader {
			t.Fatal("the old leader has already stepped down")
		}
		wantNoStaleRead(c, old.DB())
		wantNoStaleRead(c, old.DB().WithConsistency(skiff.LeaseReads))
	})
}
