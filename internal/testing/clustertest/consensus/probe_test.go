package consensus_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// readOften reads on node 0 until it switches to probe connections, and contacts only one follower
// per read.
func readOften(c *clustertest.Inspected) {
	c.T.Helper()
	var answers atomic.Int64
	c.Net.OnWrite(func(_, to string, _ int) {
		if to == c.Addrs[0] {
			answers.Add(1)
		}
	})
	for range 3 {
		answers.Store(0)
		for range 200 {
			_, err := c.Nodes[0].DB().Get([]byte("k"), nil)
			require.NoError(c.T, err)
			synctest.Wait()
		}
	}
	if n := answers.Load(); n < 200 || n > 220 {
		c.T.Fatalf("%d answers for 200 reads, want 200 to 220: about one follower per read", n)
	}
}

// A read probes one follower. If that follower is unresponsive, the leader contacts the other
// follower after a short delay.
func TestManyReadsWithUnresponsiveFollower(t *testing.T) {
	for silent := 1; silent <= 2; silent++ {
		clustertest.Bubble(t, func(t *testing.T) {
			c := clustertest.StartWithFixedLeader(t, nil)
			readOften(c)

			end := make(chan struct{})
			defer close(end)
			c.Net.OnWrite(func(from, _ string, _ int) {
				if from == c.Addrs[silent] {
					<-end
				}
			})

			begun := time.Now()
			for range 1000 {
				_, err := c.Nodes[0].DB().Get([]byte("k"), nil)
				require.NoError(t, err)
			}
			if took := time.Since(begun); took > 5*time.Millisecond {
				t.Errorf("the reads took %v, want at most 5ms", took)
			}
		})
	}
}

// The reply to an earlier read's probe arrives after the leader was deposed. It must not confirm
// leadership for a later read.
func TestLateAnswerToOneOfManyReads(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithFixedLeader(t, clustertest.OnlyFirst(func(s *clustertest.Start) {
			s.HeartbeatTimeout, s.RPCTimeout = time.Minute, time.Minute
		}))
		readOften(c)
		late, never := make(chan struct{}), make(chan struct{})
		defer close(never)
		arrive := sync.OnceFunc(func() { close(late) })
		defer arrive()
		var probed, isolated atomic.Bool
		c.Net.OnWrite(func(_, to string, _ int) {
			switch {
			case to != c.Addrs[0]:
			case probed.CompareAndSwap(false, true):
				<-late
			case isolated.Load():
				<-never
			}
		})
		_, err := c.Nodes[0].DB().Get([]byte("k"), nil) // confirmed by replies on other connections
		require.NoError(t, err)
		isolated.Store(true)
		c.Net.Cut(c.Addrs[0], c.Addrs[1])
		c.Net.Cut(c.Addrs[0], c.Addrs[2])
		c.Put(1, "after")
		if c.Nodes[0].Raft.State() != raft.Leader {
			t.Fatal("the old leader has already stepped down")
		}
		time.AfterFunc(500*time.Millisecond, arrive) // while the next read waits for confirmation
		wantNoStaleRead(c, c.Nodes[0].DB())
		wantNoStaleRead(c, c.Nodes[0].DB())
	})
}

// reads returns how long n reads take at a node.
func reads(t *testing.T, c *skifftest.Cluster, node, n int) time.Duration {
	t.Helper()
	begun := time.Now()
	for range n {
		clustertest.WantValue(t, c.DB(node), "k", "v")
		synctest.Wait()
	}
	return time.Since(begun)
}

// A busy leader of five nodes needs replies from two followers for each read. One reply is not
// enough.
func TestProbesNeedAMajority(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, options := range map[string][]skifftest.Option{"plain": nil, "TLS": {skifftest.WithTLS()}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := skifftest.New(t, 5, options...)
				leader := c.WaitLeader()
				clustertest.MustPut(t, c.DB(leader), "k", "v")
				before := c.Node(leader).Stats().Connections
				reads(t, c, leader, 300)
				if opened := c.Node(leader).Stats().Connections - before; opened < 4 {
					t.Fatalf("%d probe connections to 4 followers, want at least 4", opened)
				}
				c.Partition([]int{leader, (leader + 1) % 5, (leader + 2) % 5})
				reads(t, c, leader, 300)

				c.Cut(leader, (leader+2)%5)
				ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
				defer cancel()
				if v, err := c.DB(leader).WithContext(ctx).Get([]byte("k"), nil); err == nil {
					t.Errorf("read %q with one of four followers", v)
				}
			})
		})
	}
}

// Probes to distant followers time out. That may slow down only a few reads, and must never cost a
// second round trip.
func TestProbesWithDistantFollowers(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	const near, far = 50 * time.Microsecond, 4 * time.Millisecond
	for name, delays := range map[string][2]time.Duration{"one": {near, far}, "both": {far, far}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := skifftest.New(t, 3)
				leader := c.WaitLeader()
				clustertest.MustPut(t, c.DB(leader), "k", "v")
				for i, delay := range delays {
					c.SetLink(leader, (leader+1+i)%3, skifftest.Link{Delay: delay})
					c.SetLink((leader+1+i)%3, leader, skifftest.Link{Delay: delay})
				}
				reads(t, c, leader, 300)
				if each := reads(t, c, leader, 1000) / 1000; each > 2*delays[0]*11/10 {
					t.Errorf("a read takes %v of simulated time, want at most 10%% more than a round trip of %v",
						each, 2*delays[0])
				}
			})
		})
	}
}

// Concurrent callers read the key speculatively while they wait for the read index. On a lagging
// follower that value is stale, so they must read again.
func TestSpeculativeReadIsRepeatedIfTheStateWasBehind(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		leader := c.WaitLeader()
		lagging := (leader + 1) % 3
		clustertest.MustPut(t, c.DB(lagging), "k", "old")
		clustertest.WantValue(t, c.DB(lagging), "k", "old")
		c.SetLink(leader, lagging, skifftest.Link{Delay: 10 * time.Millisecond})
		clustertest.MustPut(t, c.DB(leader), "k", "new")
		var readers sync.WaitGroup
		for range 8 {
			readers.Go(func() {
				if v, err := c.DB(lagging).Get([]byte("k"), nil); string(v) != "new" {
					t.Errorf("a stale read: %q, %v", v, err)
				}
			})
		}
		readers.Wait()
	})
}
