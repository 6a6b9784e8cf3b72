package consensus_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/node/snapshot"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A follower that reconnects catches up within a second, no matter how long it was unreachable.
func TestReturningFollowerGetsEntriesAtOnce(t *testing.T) {
	testmode.OnlyFull(t)
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithFixedLeader(t, nil)
		for outage := 31; outage < 35; outage++ {
			c.Net.Partition(c.Addrs, c.Addrs[:2])
			for second := range outage {
				c.Put(0, fmt.Sprint(outage, second))
				time.Sleep(time.Second)
			}
			c.Net.Heal()
			wantSoon(c, 2, c.Nodes[0].Machine.Applied())
		}
		if c.Nodes[0].Raft.State() != raft.Leader {
			t.Error("there was an election")
		}
	})
}

// wantSoon checks that an entry is applied on a node within a second.
func wantSoon(c *clustertest.Inspected, node int, index uint64) {
	c.T.Helper()
	for began := time.Now(); c.Nodes[node].Machine.Applied() < index; time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > time.Second {
			c.T.Errorf("after a second, node %d has applied entry %d, want at least %d",
				node, c.Nodes[node].Machine.Applied(), index)
			return
		}
	}
}

// A follower that was partitioned during a snapshot transfer also catches up within a second of
// reconnecting. While it is unreachable, the leader holds no snapshot open for it.
func TestReturningFollowerGetsSnapshotAtOnce(t *testing.T) {
	testmode.OnlyFull(t)
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithFixedLeader(t, func(_ int, s *clustertest.Start) { s.TrailingLogs, s.TrailingBytes = 1, 1 })
		leader := c.Nodes[0]
		for range 3 {
			interruptSnapshotTransfer(c)
			if _, hasHold := leader.Log.LowestHold(); hasHold {
				t.Error("the leader holds log entries for an unreachable follower")
			}
			c.Net.Heal()
			wantSoon(c, 2, leader.Machine.Applied())
		}
	})
}

// interruptSnapshotTransfer makes node 2 need a snapshot, and partitions it from the leader during
// the transfer. It returns after the transfer has timed out.
func interruptSnapshotTransfer(c *clustertest.Inspected) {
	t, leader := c.T, c.Nodes[0]
	t.Helper()
	c.Net.Partition(c.Addrs, c.Addrs[:2])
	value := make([]byte, 400<<10)
	rand.Read(value)
	require.NoError(t, leader.DB().Put([]byte("large"), value, nil))
	for i := range 20 {
		c.Put(0, fmt.Sprint(i))
		require.NoError(t, leader.Snapshot(c.Ctx))
	}

	c.Net.OnWrite(func(from, to string, n int) {
		if from == c.Addrs[0] && to == c.Addrs[2] && n == snapshot.MinRate {
			c.Net.Cut(from, to)
			c.Net.Cut(to, from)
		}
	})
	c.Net.Heal()
	time.Sleep(70 * time.Second)

	if behind := c.Nodes[2].Machine.Applied(); behind >= leader.Machine.Applied() {
		t.Fatal("the follower received the snapshot despite the partition")
	}
	c.Net.OnWrite(nil)
}

// A failed election can leave a follower in a later term. It then refuses the leader's snapshot. The
// leader must step down, although it has no entries left that the follower could reject.
func TestReturningFollowerInLaterTermGetsSnapshot(t *testing.T) {
	testmode.OnlyFull(t)
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithFixedLeader(t, func(_ int, s *clustertest.Start) { s.TrailingLogs, s.TrailingBytes = 1, 1 })
		leader, follower := c.Nodes[0], c.Nodes[2]
		interruptSnapshotTransfer(c)
		c.Net.Partition(c.Addrs, c.Addrs[:2])
		later, reply := leader.Raft.CurrentTerm()+1, make(chan raft.RPCResponse, 1)
		candidate := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(c.Addrs[1]), Addr: []byte(c.Addrs[1])}
		follower.Raft.Transport.Receive(raft.RPC{Command: &raft.RequestVoteRequest{RPCHeader: candidate, Term: later}, RespChan: reply})
		require.NoError(t, (<-reply).Error)
		if got := follower.Raft.CurrentTerm(); got != later {
			t.Fatalf("the follower is in term %d, want %d", got, later)
		}
		c.Net.Heal()
		time.Sleep(time.Second) // for the election
		wantSoon(c, 2, leader.Machine.Applied())
	})
}

// A leader stops dialing an unreachable peer once the peer is removed, or once it is no longer the
// leader.
func TestNoRetryForUnreachablePeer(t *testing.T) {
	testmode.OnlyFull(t)
	for _, end := range []struct {
		name string
		do   func(c *clustertest.Inspected) error
	}{
		{"removed", func(c *clustertest.Inspected) error {
			return c.Nodes[0].Raft.Reconfigure(c.Ctx, "", func([]raft.Server) (consensus.Change, error) {
				return consensus.Change{Kind: consensus.RemoveServer, Server: c.Addrs[2]}, nil
			})
		}},
		{"not led", func(c *clustertest.Inspected) error {
			return transferOnce(c.Ctx, c.Nodes[0], c.Addrs[1])
		}},
	} {
		t.Run(end.name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				var seen memnet.DialLog
				c := clustertest.StartWithFixedLeader(t, clustertest.OnlyFirst(func(s *clustertest.Start) {
					s.Transport = seen.Around(s.Transport)
				}))
				c.Net.Partition(c.Addrs, c.Addrs[:2])
				for range 30 {
					c.Put(0, "meanwhile")
					time.Sleep(time.Second)
				}

				require.NoError(t, end.do(c))
				time.Sleep(10 * time.Second)

				dials := len(seen.Dials(c.Addrs[2]))
				time.Sleep(time.Minute)
				if n := len(seen.Dials(c.Addrs[2])) - dials; n > 1 {
					t.Errorf("%d dials in a minute, want only that of the check for a split brain", n)
				}
			})
		})
	}
}

// A leadership transfer to an unreachable peer fails immediately, and writes continue.
func TestTransferLeadershipToUnreachablePeer(t *testing.T) {
	testmode.OnlyFull(t)
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithFixedLeader(t, nil)
		c.Net.Partition(c.Addrs, c.Addrs[:2])
		for range 30 {
			c.Put(0, "meanwhile")
			time.Sleep(time.Second)
		}

		leader := c.Nodes[0]
		for range 3 {
			if err := transferOnce(c.Ctx, leader, c.Addrs[2]); !errors.Is(err, skiff.ErrUnreachable) {
				t.Errorf("transfer to an unreachable node: got %v, want ErrUnreachable", err)
			}
			time.Sleep(time.Second)
		}

		ctx, cancel := context.WithTimeout(c.Ctx, time.Minute)
		defer cancel()
		require.NoError(t, leader.DB().WithContext(ctx).Put([]byte("k"), []byte("after"), nil))
		if leader.Raft.State() != raft.Leader {
			t.Error("there was an election")
		}
	})
}
