package consensus_test

import (
	"errors"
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

// newWithSlowLog starts a cluster led by node 0, whose log writes the test can block.
func newWithSlowLog(t *testing.T, size int) (*clustertest.Inspected, *logtest.Slow) {
	t.Helper()
	var log *logtest.Slow
	c := clustertest.StartWithManualElections(t, size, clustertest.Stores(func(i int, s *raftlog.Stores) {
		if i == 0 {
			log = &logtest.Slow{LogStore: s.Log}
			s.Log = log
		}
	}))
	t.Cleanup(func() { log.Release(nil) }) // otherwise the node could not stop
	return c, log
}

// wantPending fails the test if outcome already holds a result. It leaves the result in the
// channel.
func wantPending(t *testing.T, what string, outcome chan error) {
	t.Helper()
	synctest.Wait()
	select {
	case err := <-outcome:
		t.Errorf("%s has already returned: %v", what, err)
		outcome <- err
	default:
	}
}

// putBlocked makes node 0 propose a write, and blocks the append to node 0's log.
func putBlocked(c *clustertest.Inspected, log *logtest.Slow) (outcome chan error) {
	c.T.Helper()
	require.NoError(c.T, c.Nodes[0].DB().Put([]byte("k"), []byte("before"), nil)) // opens the session
	log.Hold()
	outcome = make(chan error, 1)
	go func() { outcome <- c.Nodes[0].DB().WithContext(c.Ctx).Put([]byte("k"), []byte("held"), nil) }()
	synctest.Wait()
	return outcome
}

// wantBlockedPut checks that the write of putBlocked is applied on node i.
func wantBlockedPut(c *clustertest.Inspected, i int) {
	c.T.Helper()
	got, err := c.Nodes[i].DB().WithContext(c.Ctx).Get([]byte("k"), nil)
	if err != nil || string(got) != "held" {
		c.T.Errorf("node %d has %q, %v, want 'held'", i, got, err)
	}
}

// whileBlocked calls test in a synctest bubble with three nodes. Both followers have stored a write,
// but the leader, node 0, is still blocked storing it. put receives the write's result.
func whileBlocked(t *testing.T, test func(t *testing.T, c *clustertest.Inspected, log *logtest.Slow, put chan error)) {
	t.Helper()
	clustertest.Bubble(t, func(t *testing.T) {
		c, log := newWithSlowLog(t, 3)
		put := putBlocked(c, log)
		for i, n := range c.Nodes {
			if got, want := n.Raft.LastIndex(), c.Nodes[0].Raft.LastIndex(); got != want {
				t.Errorf("node %d has entries up to %d, want up to %d", i, got, want)
			}
		}
		test(t, c, log, put)
	})
}

// The leader sends an entry to its followers while its own disk still writes it. The entry is
// committed only when the leader has stored it.
func TestCommitWaitsForLeaderDisk(t *testing.T) {
	t.Parallel()
	whileBlocked(t, func(t *testing.T, c *clustertest.Inspected, log *logtest.Slow, put chan error) {
		leader := c.Nodes[0].Raft
		if leader.CommitIndex() == leader.LastIndex() {
			t.Error("the entry is committed before the leader has stored it")
		}
		wantPending(t, "the write", put)
		log.Release(nil)
		require.NoError(t, <-put)
	})
}

// The commit also waits for the leader's disk when raft does not pipeline, as at first and after an
// error. raft receives the follower's reply only after the leader has stored the entry.
func TestReplyWaitsForLeaderDisk(t *testing.T) {
	t.Parallel()
	whileBlocked(t, func(t *testing.T, c *clustertest.Inspected, log *logtest.Slow, put chan error) {
		leader, to := c.Nodes[0], c.Nodes[1]
		last := leader.Raft.LastIndex()
		entries := []*raft.Log{new(raft.Log), new(raft.Log)}
		require.NoError(t, leader.Log.GetLog(last-1, entries[0]))
		require.NoError(t, leader.Log.GetLog(last, entries[1]))

		send := func(entries []*raft.Log) chan error {
			answered := make(chan error, 1)
			go func() {
				var before raft.Log
				require.NoError(t, leader.Log.GetLog(entries[0].Index-1, &before))
				answered <- leader.Raft.Transport.AppendEntries(raft.ServerID(to.Address()), raft.ServerAddress(to.Address()),
					&raft.AppendEntriesRequest{
						RPCHeader:    c.Header(0),
						Term:         leader.Raft.CurrentTerm(),
						PrevLogEntry: before.Index,
						PrevLogTerm:  before.Term,
						Entries:      entries,
					}, &raft.AppendEntriesResponse{})
			}()
			return answered
		}

		require.NoError(t, <-send(entries[:1])) // this entry is stored already
		reply := send(entries)
		wantPending(t, "the request", reply)

		log.Release(nil)
		require.NoError(t, <-reply)
		require.NoError(t, <-put)
	})
}

// If the leader is the only voter, its own disk must have the entry.
func TestOnlyMemberWaitsForItsDisk(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, log := newWithSlowLog(t, 1)
		require.NoError(t, addNonvoter(c.Ctx, c.Nodes[0], "/ip4/10.0.0.9/tcp/9490"))
		put := putBlocked(c, log)
		wantPending(t, "the write", put)
		log.Release(nil)
		require.NoError(t, <-put)
	})
}

// A leader is deposed while its disk is writing an entry. Until the entry is stored, the node
// neither applies it nor acknowledges it to the new leader.
func TestDeposedLeaderWaitsForItsDisk(t *testing.T) {
	t.Parallel()
	whileBlocked(t, func(t *testing.T, c *clustertest.Inspected, log *logtest.Slow, put chan error) {
		old, next := c.Nodes[0], c.Nodes[1]
		blockedIndex := old.Raft.LastIndex()

		c.Elect(1) // needs only the vote of the third node
		synctest.Wait()
		if next.Machine.Applied() < blockedIndex {
			t.Error("the next leader has not applied it")
		}
		if state := old.Raft.State(); state == raft.Leader {
			t.Errorf("the old leader is in state %v, want it to have stepped down", state)
		}
		if applied := old.Machine.Applied(); applied >= blockedIndex {
			t.Errorf("the old leader has applied entry %d, want less than the blocked entry %d", applied, blockedIndex)
		}

		log.Release(nil)
		require.NoError(t, old.ReadConsensus(c.Ctx))
		if err := <-put; err != nil && !errors.Is(err, skiff.ErrUnknownOutcome) {
			t.Errorf("the write: got %v, want success or ErrUnknownOutcome", err)
		}
		wantBlockedPut(c, 0)
	})
}

// If the leader's disk fails after the entry was sent, the leader stops itself, and the other nodes
// elect a new leader.
func TestLateFailureOfLeaderDisk(t *testing.T) {
	t.Parallel()
	whileBlocked(t, func(t *testing.T, c *clustertest.Inspected, log *logtest.Slow, put chan error) {
		log.Release(logtest.ErrBadDisk)
		wantFailed(c, c.Nodes[0], "write to the log")
		if err := <-put; !errors.Is(err, skiff.ErrUnknownOutcome) {
			t.Errorf("the write: %v, want that its outcome is unknown", err)
		}
		c.Elect(1)
		wantBlockedPut(c, 2)
	})
}

// A deposed leader also stops itself if its pending log write fails while raft is comparing that
// entry with the new leader's entry. It must not acknowledge the entry.
func TestLateFailureOfDeposedLeaderDisk(t *testing.T) {
	t.Parallel()
	whileBlocked(t, func(t *testing.T, c *clustertest.Inspected, log *logtest.Slow, put chan error) {
		old := c.Nodes[0]
		term, blockedIndex := old.Raft.CurrentTerm(), old.Raft.LastIndex()
		var before raft.Log
		require.NoError(t, old.Log.GetLog(blockedIndex-1, &before))
		answer := make(chan raft.RPCResponse, 1)
		go old.Raft.Transport.Receive(raft.RPC{RespChan: answer, Command: &raft.AppendEntriesRequest{
			RPCHeader:    c.Header(1),
			Term:         term + 1,
			PrevLogEntry: before.Index,
			PrevLogTerm:  before.Term,
			Entries:      []*raft.Log{{Index: blockedIndex, Term: term + 1, Type: raft.LogNoop}},
		}})
		synctest.Wait()
		log.Release(logtest.ErrBadDisk)
		<-put
		wantFailed(c, old, "write to the log")
		if resp := (<-answer).Response; resp.(*raft.AppendEntriesResponse).Success {
			t.Error("the node acknowledged an entry that it failed to store")
		}
	})
}

// A leader whose disk hangs can transfer its leadership. The pending write is committed, because
// the followers have it.
func TestTransferLeadershipWithHangingDisk(t *testing.T) {
	t.Parallel()
	whileBlocked(t, func(t *testing.T, c *clustertest.Inspected, log *logtest.Slow, put chan error) {
		to := c.Addrs[2]
		require.NoError(t, c.Nodes[0].TransferLeadership(c.Ctx, to))
		require.NoError(t, <-put)
		if leader := c.Nodes[0].Leader(); leader != to {
			t.Errorf("%s leads, want %s", leader, to)
		}
		log.Release(nil)
		require.NoError(t, c.Nodes[0].DB().WithContext(c.Ctx).Put([]byte("k"), []byte("afterwards"), nil))
	})
}

// A node whose disk hangs does not start an election.
func TestNodeWithHangingDiskStartsNoElection(t *testing.T) {
	t.Parallel()
	whileBlocked(t, func(t *testing.T, c *clustertest.Inspected, log *logtest.Slow, put chan error) {
		n := c.Nodes[0]
		stand := func() error { return clustertest.RequestPreVote(n, c.Nodes[1]) }
		require.NoError(t, stand())
		time.Sleep(4*n.Options.HeartbeatTimeout + time.Second)
		if stand() == nil {
			t.Error("a node with a hung disk can request pre-votes")
		}
		log.Release(nil)
		<-put // whatever the result
		synctest.Wait()
		require.NoError(t, stand())
	})
}

// Before a node stops, it stores all entries that it has sent, even if it is no longer the leader
// and raft does not wait for them.
func TestStopWaitsForLeaderDisk(t *testing.T) {
	t.Parallel()
	whileBlocked(t, func(t *testing.T, c *clustertest.Inspected, log *logtest.Slow, put chan error) {
		n := c.Nodes[0]
		last := n.Raft.LastIndex()
		answer := make(chan raft.RPCResponse, 1)
		n.Raft.Transport.Receive(raft.RPC{RespChan: answer, Command: &raft.RequestVoteRequest{
			RPCHeader:          c.Header(1),
			Term:               n.Raft.CurrentTerm() + 1,
			LeadershipTransfer: true, // the candidate's log is empty, so it gets no vote
		}})
		require.NoError(t, (<-answer).Error)
		stopped := make(chan error, 1)
		go func() { stopped <- n.Stop(testhook.Crash()) }()
		<-put // whatever the result
		wantPending(t, "Stop", stopped)
		log.Release(nil)
		require.NoError(t, <-stopped)
		if stored, err := log.LastIndex(); err != nil || stored != last {
			t.Errorf("the log ends at %d (%v), want %d", stored, err, last)
		}
	})
}
