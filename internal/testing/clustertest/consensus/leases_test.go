package consensus_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/node/testhook"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
	"github.com/skiffdb/skiff/internal/storage/raftlog/logtest"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// simulateStoppedClock simulates a clock on node 0 that has almost stopped. From now on node 0 believes that
// each peer's reply promises to reject other candidates for node 0's own, long HeartbeatTimeout.
func simulateStoppedClock(c *clustertest.Inspected, others ...string) {
	for _, addr := range append(others, c.Addrs[1:]...) {
		c.Nodes[0].Raft.Transport.Acks.SetPeerStickiness(addr, c.Nodes[0].Options.HeartbeatTimeout)
	}
}

// holdReplies makes node 0 send heartbeats, delays their replies, and then partitions node 0. The
// replies are delivered when the returned function is called.
func holdReplies(c *clustertest.Inspected) (arrive func()) {
	c.EndHeartbeats()
	late, lost := make(chan struct{}), make(chan struct{})
	c.T.Cleanup(func() { close(lost) })
	var gate atomic.Pointer[chan struct{}]
	gate.Store(&late)
	c.Net.OnWrite(func(_, to string, _ int) {
		if to == c.Addrs[0] {
			<-*gate.Load()
		}
	})
	n := c.Nodes[0]
	n.Raft.Transport.Probe(n.Raft.OtherVoters(), n.Raft.CurrentTerm())
	go func() { _ = n.Raft.Barrier(c.Ctx) }() // makes raft itself consider the followers alive
	synctest.Wait()
	c.Net.Cut(c.Addrs[0], c.Addrs[1])
	c.Net.Cut(c.Addrs[0], c.Addrs[2])
	gate.Store(&lost)
	return func() { close(late) }
}

// wantNoStaleRead checks that a read fails on a node that cannot know the latest write yet.
func wantNoStaleRead(c *clustertest.Inspected, db *skiff.DB) {
	c.T.Helper()
	ctx, cancel := context.WithTimeout(c.Ctx, time.Second)
	defer cancel()
	if v, err := db.WithContext(ctx).Get([]byte("k"), nil); err == nil {
		c.T.Errorf("it answered %q, and another value may have been acknowledged", v)
	}
}

// A majority has replied to the leader's heartbeats, but the replies are delayed until after the
// leader has been deposed and a read has started. Those replies must not confirm leadership for
// that read.
func TestLateHeartbeatReplyDoesNotProveLeadership(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		// The leader's timeout is long, as if its clock had stopped.
		c := clustertest.StartWithFixedLeader(t, clustertest.OnlyFirst(func(s *clustertest.Start) {
			s.HeartbeatTimeout, s.RPCTimeout = time.Minute, time.Minute
		}))
		arrive := holdReplies(c)
		c.Put(1, "after")
		if c.Nodes[0].Raft.State() != raft.Leader {
			t.Fatal("the old leader has already stepped down")
		}
		var read sync.WaitGroup
		read.Go(func() { wantNoStaleRead(c, c.Nodes[0].DB()) })
		synctest.Wait() // the read has started its heartbeat round
		arrive()
		read.Wait()
	})
}

// The leader's lease starts when the heartbeats are sent, not when the replies arrive, regardless
// of raft's own lease check.
func TestLateHeartbeatReplyShortensLease(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithFixedLeader(t, clustertest.OnlyFirst(func(s *clustertest.Start) {
			s.HeartbeatTimeout, s.LeaderLease, s.RPCTimeout = 10*time.Second, 8*time.Second, time.Minute
		}))
		lease := c.Nodes[0].DB().WithConsistency(skiff.LeaseReads)
		arrive := holdReplies(c)
		simulateStoppedClock(c)
		time.Sleep(6 * time.Second)
		arrive()
		synctest.Wait()
		if v, err := lease.WithContext(c.Ctx).Get([]byte("k"), nil); err != nil || string(v) != "before" {
			t.Errorf("a read during the lease returned %q, %v, want 'before'", v, err)
		}
		time.Sleep(3 * time.Second)
		if c.Nodes[0].Raft.State() != raft.Leader {
			t.Fatal("raft has stepped down, so the test proves nothing")
		}
		wantNoStaleRead(c, lease)
	})
}

// During a leadership transfer the leader has no lease, because another node may be elected before
// the lease would expire.
func TestNoLeaseDuringLeadershipTransfer(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithFixedLeader(t, clustertest.OnlyFirst(func(s *clustertest.Start) {
			s.HeartbeatTimeout, s.LeaderLease, s.RPCTimeout = 10*time.Second, 8*time.Second, time.Minute
		}))
		simulateStoppedClock(c)

		require.NoError(t, c.Nodes[0].ReadConsensus(c.Ctx))
		lease := c.Nodes[0].DB().WithConsistency(skiff.LeaseReads)
		if v, err := lease.WithContext(c.Ctx).Get([]byte("k"), nil); err != nil || string(v) != "before" {
			t.Errorf("a read before the transfer returned %q, %v, want 'before'", v, err)
		}

		synctest.Wait()                   // the followers are in sync, so the transfer reaches its last step
		c.Net.Cut(c.Addrs[0], c.Addrs[1]) // the node that would be asked to start an election
		asked, cancel := context.WithTimeout(c.Ctx, time.Second)
		defer cancel()
		if err := c.Nodes[0].Raft.Transfer(asked, c.Addrs[1]); err == nil {
			t.Error("the leadership transfer succeeded")
		}

		c.Net.Heal()
		arrive := holdReplies(c)
		wantNoStaleRead(c, lease)
		arrive()
	})
}

// A new leader's log may contain an acknowledged entry that it does not know to be committed. The
// leader therefore serves no read until it has committed an entry of its own term, even if a
// majority follows it.
func TestNewLeaderServesReadsAfterItsFirstCommit(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		var disk *logtest.Slow
		c := clustertest.StartWithFixedLeader(t, clustertest.Stores(func(i int, s *raftlog.Stores) {
			if i == 2 {
				disk = &logtest.Slow{LogStore: s.Log}
				s.Log = disk
			}
		}))
		old, next := c.Nodes[0], c.Nodes[1]

		c.Net.Partition(c.Addrs, c.Addrs[:2])
		stored := old.Raft.LastIndex()
		var once sync.Once
		c.Net.OnWrite(func(from, to string, _ int) {
			if from == next.Address() && to == old.Address() && next.Raft.LastIndex() > stored {
				// The follower acknowledges the entry, and receives nothing after that.
				once.Do(func() { c.Net.Cut(old.Address(), next.Address()) })
			}
		})

		c.Put(0, "after")
		require.NoError(t, old.Stop(testhook.Crash()))

		// The third node votes and replies to heartbeats, but its log writes are blocked.
		synctest.Wait()
		disk.Hold()
		c.Net.Heal()
		for next.Raft.State() != raft.Leader {
			time.Sleep(time.Millisecond)
		}
		wantNoStaleRead(c, next.DB())

		disk.Release(nil)
		if v, err := next.DB().WithContext(c.Ctx).Get([]byte("k"), nil); err != nil || string(v) != "after" {
			t.Errorf("the final read returned %q, %v, want 'after'", v, err)
		}
	})
}
