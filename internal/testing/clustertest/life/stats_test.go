package life_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A node counts the operations that it serves, by result, for callers in its process and for
// clients. It does not count requests from other nodes.
func TestOperationCounts(t *testing.T) {
	t.Parallel()
	for name, open := range map[string]func(c *clustertest.Cluster, at int) *skiff.DB{
		"embedded": func(c *clustertest.Cluster, at int) *skiff.DB { return c.Node(at).DB() },
		"client":   clustertest.DialOnce,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 3, clustertest.InMemory)
				c.Net.SetLinks(memnet.Link{Delay: time.Millisecond}) // so that operations take time
				at := c.Follower()
				other := 3 - at - c.WaitLeader()
				db := open(c, at)
				before, elsewhere := c.Node(at).Stats(), c.Node(other).Stats()
				operate(t, db)

				after := c.Node(at).Stats()
				for _, count := range []struct {
					what          string
					before, after uint64
					want          uint64
				}{
					{"writes", before.Writes.OK, after.Writes.OK, 4},
					{"conflicts", before.Writes.Conflict, after.Writes.Conflict, 1},
					{"writes not applied", before.Writes.NotApplied, after.Writes.NotApplied, 0},
					{"writes of unknown outcome", before.Writes.Unknown, after.Writes.Unknown, 0},
					{"linearizable reads", before.Reads.Linearizable.OK, after.Reads.Linearizable.OK, 4},
					{"lease reads", before.Reads.Lease.OK, after.Reads.Lease.OK, 1},
					{"stale reads", before.Reads.Stale.OK, after.Reads.Stale.OK, 2},
					{"reads", before.Reads.Total().OK, after.Reads.Total().OK, 7},
					{"failed reads", before.Reads.Total().Failed, after.Reads.Total().Failed, 0},
				} {
					if got := count.after - count.before; got != count.want {
						t.Errorf("%d %s, want %d", got, count.what, count.want)
					}
				}
				for what, l := range map[string][2]skiff.Latency{
					"writes": {before.Writes.Latency, after.Writes.Latency}, "reads": {before.Reads.Latency, after.Reads.Latency},
				} {
					if l[1].P50 <= 0 || l[1].P99 < l[1].P50 || l[1].Sum <= l[0].Sum {
						t.Errorf("latency of %s: got %+v after %+v, want 0 < P50 <= P99, and a larger Sum",
							what, l[1], l[0])
					}
				}
				now := c.Node(other).Stats()
				if now.Writes != elsewhere.Writes || now.Reads != elsewhere.Reads {
					t.Errorf("counted on a node that served no request: %+v %+v", now.Writes, now.Reads)
				}
			})
		})
	}
}

// operate makes the writes and reads that the test above expects.
func operate(t *testing.T, db *skiff.DB) {
	t.Helper()
	clustertest.MustPut(t, db, "a", "1")
	clustertest.MustPut(t, db, "b", "1")

	tr, err := db.OpenTransaction() // counts as a read
	require.NoError(t, err)
	if _, err := tr.Get([]byte("a"), nil); err != nil { // does not count: it reads from the transaction's view
		t.Fatal(err)
	}
	clustertest.MustPut(t, db, "a", "2")
	require.NoError(t, tr.Put([]byte("b"), []byte("2"), nil))
	if err := tr.Commit(); !errors.Is(err, skiff.ErrConflict) {
		t.Fatalf("commit: got %v, want ErrConflict", err)
	}

	require.NoError(t, db.Delete([]byte("b"), nil))
	if ok, err := db.Has([]byte("b"), nil); ok || err != nil {
		t.Fatalf("Has of a deleted key: got %v, %v, want false", ok, err)
	}
	if _, err := db.Get([]byte("b"), nil); err != leveldb.ErrNotFound {
		t.Fatalf("Get of a deleted key: got %v, want ErrNotFound", err)
	}

	it := db.NewIterator(nil, nil)
	it.Release()
	for consistency, n := range map[skiff.Consistency]int{skiff.LeaseReads: 1, skiff.StaleReads: 2} {
		for range n {
			if _, err := db.WithConsistency(consistency).Get([]byte("a"), nil); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// Failed operations are counted too.
func TestFailureCounts(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, clustertest.InMemory)
		n := c.Node(0)

		ctx, cancel := context.WithCancel(clustertest.Context(t))
		cancel()
		db := n.DB().WithContext(ctx)
		if err := db.Put([]byte("k"), nil, nil); !errors.Is(err, skiff.ErrNotApplied) {
			t.Fatalf("a write with a canceled context: got %v, want ErrNotApplied", err)
		}
		if _, err := db.Get([]byte("k"), nil); err == nil {
			t.Fatal("a read with a canceled context succeeded")
		}

		c.Stop(0)
		if err := n.DB().Put([]byte("k"), nil, nil); !errors.Is(err, skiff.ErrNotApplied) {
			t.Fatalf("a write on a stopped node: got %v, want ErrNotApplied", err)
		}
		if _, err := n.DB().WithConsistency(skiff.StaleReads).Get([]byte("k"), nil); !errors.Is(err, skiff.ErrNotRunning) {
			t.Fatalf("a stale read on a stopped node: got %v, want ErrNotRunning", err)
		}

		s := n.Stats()
		if w := (skiff.WriteStats{NotApplied: 2}); s.Writes != w {
			t.Errorf("writes: got %+v, want only NotApplied = 2", s.Writes)
		}
		failed := skiff.ReadCounts{Failed: 1}
		if r := (skiff.ReadStats{Linearizable: failed, Stale: failed}); s.Reads != r {
			t.Errorf("reads: got %+v, want %+v", s.Reads, r)
		}
		if s.State != skiff.StateStopped || s.Address != c.Addrs[0] {
			t.Errorf("of a node that has stopped: got %+v, want the state stopped, and the node's address", s)
		}
	})
}

// The reported size of the Raft log matches its files, or in memory its data.
func TestDiskStats(t *testing.T) {
	t.Parallel()
	for _, mode := range clustertest.StoreModes {
		t.Run(mode.Name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 1, mode.Change)
				const size = 2 << 20
				c.Fill(0, size)
				c.Snapshot(0)
				time.Sleep(time.Second)

				s := c.Node(0).Stats()
				if s.LogSize < size {
					t.Errorf("the log has %d bytes, want at least the %d that were written", s.LogSize, size)
				}
				if files := logFiles(t, c.Dir); !c.Options.InMemory && s.LogSize != files {
					t.Errorf("the log has %d bytes, want the %d of its files", s.LogSize, files)
				}

				if s.SnapshotIndex == 0 || s.SnapshotIndex > s.LastIndex || s.SnapshotTerm != s.Term {
					t.Errorf("snapshot at index %d of term %d, want index 1 to %d of term %d",
						s.SnapshotIndex, s.SnapshotTerm, s.LastIndex, s.Term)
				}
				if !s.Ready || s.State != skiff.StateLeader || s.Leader != s.Address {
					t.Errorf("got ready: %v, state %s, leader %q; want a ready leader at %s", s.Ready, s.State, s.Leader, s.Address)
				}
				if s.Uptime <= 0 {
					t.Errorf("got the uptime %v, want more than 0", s.Uptime)
				}
				if s.Version != skiff.Version {
					t.Errorf("got the version %q, want %q", s.Version, skiff.Version)
				}
				if want := []skiff.Member{{Address: c.Addrs[0], Voter: true}}; len(s.Peers) != 1 || s.Peers[0] != want[0] {
					t.Errorf("members: got %+v, want only this node, as a voter", s.Peers)
				}
			})
		})
	}
}

// logFiles returns the size of the log files of the only node.
func logFiles(t *testing.T, dir string) (bytes int64) {
	t.Helper()
	for _, pattern := range []string{"0/raft/log.db", "0/raft/wal/*"} {
		paths, err := filepath.Glob(filepath.Join(dir, pattern))
		require.NoError(t, err)
		for _, path := range paths {
			info, err := os.Stat(path)
			require.NoError(t, err)
			bytes += info.Size()
		}
	}
	return bytes
}

// A client's connection is counted by the node that it is connected to.
func TestConnectionCount(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, clustertest.InMemory)
		if got := c.Node(0).Stats().Connections; got != 0 {
			t.Errorf("%d connections of a node on its own, want 0", got)
		}
		db := clustertest.DialOnce(c, 0)
		if got := c.Node(0).Stats().Connections; got != 1 {
			t.Errorf("%d connections with one client, want 1", got)
		}
		require.NoError(t, db.Close())
		clustertest.Until(t, "the connection is gone", func() bool { return c.Node(0).Stats().Connections == 0 })
	})
}

// A running snapshot transfer appears in the statistics of both sides, and is removed when it
// completes.
func TestSnapshotTransfersAreInTheStats(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		l := clustertest.NewLaggard(t, 2<<20, func(o *skiff.Options) {
			clustertest.InMemory(o)
			o.TransferRate = 1 << 20
		})
		installed := l.Node(l.Away).Subscribe(1, skiff.KindSnapshotReceived)
		l.Net.OnWrite(func(from, to string, bytes int) {
			if to != l.Addrs[l.Away] || bytes <= 32<<10 {
				return
			}
			// The transfer hangs after its first part.
			if arriving := l.Node(l.Away).Stats().SnapshotTransfers; len(arriving) > 0 && arriving[0].Bytes > 0 {
				l.Net.Cut(from, to)
			}
		})

		l.Net.Heal()
		onItsWay := func(node int) (in skiff.SnapshotTransfer) {
			clustertest.Until(t, "a state is on its way", func() bool {
				transfers := l.Node(node).Stats().SnapshotTransfers
				if len(transfers) != 1 || transfers[0].Bytes == 0 {
					return false
				}
				in = transfers[0]
				return true
			})
			if in.Bytes >= 2<<20 || in.Index == 0 {
				t.Errorf("node %d: got %+v, want a transfer in progress, with an index", node, in)
			}
			return in
		}

		received := onItsWay(l.Away)
		sender := slices.Index(l.Addrs, received.Peer)
		if !received.Receiving || sender < 0 || sender == l.Away {
			t.Fatalf("got %+v, want a transfer from another member", received)
		}
		if sent := onItsWay(sender); sent.Receiving || sent.Peer != l.Addrs[l.Away] || sent.Index != received.Index {
			t.Errorf("sent %+v, received %+v, want the sending side of the same transfer", sent, received)
		}

		l.Net.OnWrite(nil)
		l.Net.Heal()
		clustertest.NextOf[skiff.SnapshotReceived](t, installed)
		for _, node := range []int{sender, l.Away} {
			clustertest.Until(t, "none is on its way", func() bool { return len(l.Node(node).Stats().SnapshotTransfers) == 0 })
		}
	})
}

// Peers queries all members, and works from any node or client. An unreachable member is listed
// too, with the time of the last contact.
func TestPeers(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, func(o *skiff.Options) {
			clustertest.InMemory(o)
			o.RPCTimeout = 500 * time.Millisecond
		})
		c.Net.SetLinks(memnet.Link{Delay: time.Millisecond})
		value := c.Put(c.Follower(), "k")
		c.WantEverywhere("k", value)
		leader := c.WaitLeader()

		for i, db := range append(clustertest.Handles(c), clustertest.DialFrom(t, c, c.Addrs[2])) {
			peers, err := db.Cluster().Peers(clustertest.Context(t))
			if err != nil || len(peers) != 3 {
				t.Fatalf("handle %d: got %+v, %v, want 3 peers", i, peers, err)
			}
			for j, p := range peers {
				leads := p.Role == skiff.StateLeader
				switch {
				case p.Address != c.Addrs[j] || p.Self != (j == min(i, 2)) || leads != (j == leader):
					t.Errorf("handle %d, peer %d: wrong address, Self or role in %+v", i, j, p)
				case !p.Connected || p.Error != "" || !p.Voter || p.Version != skiff.Version || p.Stats == nil:
					t.Errorf("handle %d, peer %d: got %+v, want a connected voter with version and stats", i, j, p)
				case p.LastContact < 0 || leads != (p.LastContact == 0) || p.Self != (p.Latency == 0):
					t.Errorf("handle %d, peer %d: contact %v ago, latency %v, want 0 only for the leader and for Self, respectively",
						i, j, p.LastContact, p.Latency)
				case p.Lag < 0 || p.Stats.Address != p.Address || p.Stats.AppliedIndex == 0:
					t.Errorf("handle %d, peer %d: wrong lag or stats in %+v", i, j, p)
				}
			}
		}

		down := (leader + 1) % 3
		c.StopAbruptly(down)
		same := c.WaitLeader() == leader
		for i := range c.Nodes {
			if i == down {
				continue
			}

			peers, err := c.Node(i).Peers(clustertest.Context(t))
			if err != nil || len(peers) != 3 {
				t.Fatalf("node %d: got %+v, %v, want 3 peers", i, peers, err)
			}
			for j, p := range peers {
				if p.Connected != (j != down) || (p.Error != "") != (j == down) {
					t.Errorf("node %d, peer %d: wrong Connected or Error in %+v", i, j, p)
				}
			}

			p := peers[down]
			if p.Role != "" || p.Stats != nil {
				t.Errorf("node %d: got %+v for the stopped peer, want no role or stats", i, p)
			}
			if p.Lag != -1 || p.LagBytes != -1 {
				t.Errorf("node %d: the stopped peer lags by %d entries and %d bytes, want -1 (unknown)", i, p.Lag, p.LagBytes)
			}
			if same && p.LastContact <= 0 {
				t.Errorf("node %d: the last contact with the stopped peer was %v ago, want more than 0", i, p.LastContact)
			}
		}
	})
}

// Peers also works without a leader.
func TestPeersWithoutALeader(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		c.Net.Partition(c.Addrs, c.Addrs[:1], c.Addrs[1:2], c.Addrs[2:])
		clustertest.Until(t, "no leader is known", func() bool { return c.Node(0).Leader() == "" })

		ctx, cancel := context.WithCancel(clustertest.Context(t))
		cancel()
		if peers, err := c.Node(0).Peers(ctx); !errors.Is(err, context.Canceled) {
			t.Errorf("with a canceled context: got %v, %v, want context.Canceled", peers, err)
		}

		peers, err := c.Node(0).Peers(clustertest.Context(t))
		if err != nil || len(peers) != 3 {
			t.Fatalf("got %+v, %v, want 3 peers", peers, err)
		}
		for i, p := range peers {
			if p.Connected != (i == 0) || p.Lag != -1 || p.LagBytes != -1 {
				t.Errorf("peer %d: got %+v, want unknown lag, and only peer 0 connected", i, p)
			}
		}

		if _, err := c.NewNode(0).Peers(clustertest.Context(t)); !errors.Is(err, skiff.ErrNotRunning) {
			t.Errorf("of a node that does not run: got %v, want ErrNotRunning", err)
		}
	})
}
