package snapshot_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// Nodes take snapshots automatically when the Raft log has grown, and can restart without the
// truncated entries.
func TestLogIsTruncated(t *testing.T) {
	t.Parallel()
	for _, mode := range clustertest.StoreModes {
		t.Run(mode.Name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 3, func(o *skiff.Options) {
					o.SnapshotThreshold, o.SnapshotInterval, o.TrailingLogs = 10, 10*time.Millisecond, 1
					mode.Change(o)
				})
				value := c.Put(0, "k")

				// Write until each node has taken two snapshots. The second snapshot certainly
				// covers the first writes.
				for i := range c.Nodes {
					for c.Node(i).Stats().SnapshotIndex < 20 {
						c.Put(i, "other")
						time.Sleep(time.Millisecond)
					}
				}
				c.WantEverywhere("k", value)
				c.WantSameState()
				if c.Options.InMemory {
					return
				}

				for i := range c.Nodes {
					before := c.Node(i).Stats().SnapshotIndex
					c.StopAbruptly(i)
					c.Start(i)
					if s := c.Node(i).Stats(); s.SnapshotIndex < before {
						t.Errorf("node %d came back with a snapshot at %d, want at least %d, as before",
							i, s.SnapshotIndex, before)
					}
					c.WantEverywhere("k", value)
				}

				for i := range c.Nodes {
					c.StopAbruptly(i)
				}
				for i := range c.Nodes {
					c.Start(i)
				}
				c.WantEverywhere("k", value)
				c.Put(1, "other")
				c.WantSameState()
			})
		})
	}
}

// Node.Snapshot takes a snapshot of everything applied. Without new entries it does nothing.
func TestSnapshotOnDemand(t *testing.T) {
	t.Parallel()
	for _, mode := range clustertest.StoreModes {
		t.Run(mode.Name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 1, func(o *skiff.Options) { clustertest.ManualSnapshots(o); mode.Change(o) })
				value := c.Put(0, "k")
				applied := c.Node(0).Stats().AppliedIndex

				for range 2 {
					c.Snapshot(0)
					if s := c.Node(0).Stats(); s.SnapshotIndex < applied {
						t.Errorf("the snapshot is at %d, want at least the applied index %d", s.SnapshotIndex, applied)
					}
				}
				c.WantEverywhere("k", value)

				if !c.Options.InMemory {
					c.StopAbruptly(0)
					c.Start(0)
					c.WantEverywhere("k", value)
				}
				c.Stop(0)
			})
		})
	}

	t.Run("stopped", func(t *testing.T) {
		clustertest.Bubble(t, func(t *testing.T) {
			c := clustertest.New(t, 1, nil)
			n := c.Node(0)
			c.Stop(0)
			if err := n.Snapshot(context.Background()); err == nil {
				t.Error("a stopped node has taken a snapshot")
			}
		})
	})
}

// A follower that was partitioned for too long gets a snapshot transfer under write load. Its open
// iterators and snapshots still return the old state.
func TestSnapshotTransfer(t *testing.T) {
	t.Parallel()
	for _, mode := range clustertest.StoreModes {
		t.Run(mode.Name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.NewWithManualSnapshots(t, mode.Change)
				for i := range 20 {
					c.Put(0, fmt.Sprintf("old-%02d", i))
				}

				leader := c.WaitLeader()
				away := c.Follower()
				other := 3 - leader - away

				db := c.Node(away).DB()
				it := db.NewIterator(nil, nil)
				defer it.Release()
				snap, err := db.GetSnapshot()
				require.NoError(t, err)
				defer snap.Release()
				oldest, err := snap.Get([]byte("old-00"), nil)
				require.NoError(t, err)
				if !it.Next() || string(it.Key()) != "old-00" {
					t.Fatalf("the iterator is at %q, %v, want old-00", it.Key(), it.Error())
				}

				c.Net.Partition(c.Addrs, []string{c.Addrs[away]}, []string{c.Addrs[leader], c.Addrs[other]})
				value := c.Put(leader, "k")
				require.NoError(t, c.Node(leader).DB().Delete([]byte("old-00"), nil))
				c.Truncate(leader, other)

				stop := c.WriteInBackground(leader, other)
				c.Net.Heal()
				c.WaitInstalled(away)
				stop()
				c.WantEverywhere("k", value)
				c.WantSameState()

				keys := []string{string(it.Key())}
				for it.Next() {
					keys = append(keys, string(it.Key()))
				}
				if err := it.Error(); err != nil || len(keys) != 20 || !slices.IsSorted(keys) {
					t.Errorf("the iterator opened before the snapshot transfer: got %v, %v, want 20 sorted keys",
						keys, err)
				}
				if v, err := snap.Get([]byte("old-00"), nil); err != nil || string(v) != string(oldest) {
					t.Errorf("the snapshot opened before the snapshot transfer: got %q, %v, want %q", v, err, oldest)
				}
				if ok, err := snap.Has([]byte("k"), nil); err != nil || ok {
					t.Errorf("the snapshot opened before the snapshot transfer has a key from after it: %v, %v", ok, err)
				}
				if mode.Name == "memory" {
					return
				}

				// The new state survives a restart. The old state was removed when its last
				// iterator and snapshot were released.
				it.Release()
				snap.Release()
				c.StopAbruptly(away)
				c.WantOneState(away)
				c.Start(away)
				c.WantEverywhere("k", value)
				c.WantSameState()
			})
		})
	}
}

// A follower that was down for too long gets a snapshot transfer after its restart, twice in a row.
func TestSnapshotTransferAfterRestart(t *testing.T) {
	t.Parallel()
	for _, mode := range clustertest.StoreModes[:2] {
		t.Run(mode.Name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.NewWithManualSnapshots(t, mode.Change)
				away := c.Follower()

				var last uint64
				for round := range 2 {
					c.StopAbruptly(away)
					var value string
					for i := range 10 {
						value = c.Put(c.WaitLeader(), fmt.Sprintf("%d-%d", round, i))
					}
					c.Truncate((away+1)%3, (away+2)%3)

					c.Start(away)
					c.WantEverywhere(fmt.Sprintf("%d-9", round), value)
					if now := c.Node(away).Stats().SnapshotIndex; now <= last {
						t.Errorf("round %d: not installed: the snapshot is at %d, want more than %d", round, now, last)
					} else {
						last = now
					}

					for range 3 { // the node has caught up, so the leader keeps no log entries for it
						c.WantEverywhere("k", c.Put(away, "k"))
					}
				}

				c.WantSameState()
			})
		})
	}
}

// The leader is lost when half of the snapshot has arrived. The next leader starts a new transfer.
func TestLeaderLostDuringSnapshotTransfer(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, mode := range clustertest.StoreModes {
		t.Run(mode.Name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.NewWithManualSnapshots(t, func(o *skiff.Options) {
					o.TransferChunkSize = 64 << 10
					mode.Change(o)
				})
				leader := c.WaitLeader()
				away := c.Follower()
				other := 3 - leader - away
				c.Net.Partition(c.Addrs, []string{c.Addrs[away]}, []string{c.Addrs[leader], c.Addrs[other]})
				const size = 4 << 20
				c.Fill(leader, size)
				value := c.Put(other, "k")
				c.Truncate(leader, other)
				leader = c.LeaderAmong(leader, other)

				// The connection and the leader are lost in the middle.
				var sent atomic.Int64
				half := make(chan struct{})
				var once sync.Once
				c.Net.OnWrite(func(from, to string, bytes int) {
					if from == c.Addrs[leader] && to == c.Addrs[away] && sent.Add(int64(bytes)) > size/2 {
						once.Do(func() {
							c.Net.Cut(from, to)
							close(half)
						})
					}
				})
				c.Net.Heal()
				select {
				case <-half:
				case <-clustertest.Context(t).Done():
					t.Fatal("no snapshot transfer")
				}
				if at := c.Node(away).Stats().SnapshotIndex; at != 0 {
					t.Errorf("a partial snapshot was installed at index %d", at)
				}
				c.StopAbruptly(leader)
				c.Net.OnWrite(nil)
				c.Net.Heal()

				c.WantEverywhere("k", value)
				if c.Node(away).Stats().SnapshotIndex == 0 {
					t.Error("no snapshot was installed")
				}
				if !c.Options.InMemory {
					c.Start(leader)
				}
				c.WantEverywhere("k", c.Put(away, "k"))
				c.WantSameState()
			})
		})
	}
}

// A partitioned leader has uncommitted entries at indexes where the other nodes have committed
// different entries. A snapshot transfer must replace them. In hashicorp/raft issue 697, raft keeps
// the stale entry at the snapshot's last index, rejects all later entries, and receives snapshots
// in a loop.
func TestSnapshotTransferOverConflictingLog(t *testing.T) {
	t.Parallel()
	for _, mode := range clustertest.StoreModes {
		t.Run(mode.Name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.NewWithManualSnapshots(t, mode.Change)
				for i := range c.Nodes {
					c.Put(i, "k") // opens the session of each node
				}
				old := c.WaitLeader()
				others := []int{(old + 1) % 3, (old + 2) % 3}

				var clients []*skiff.DB // each has its own pending proposals
				for range 4 {
					db := clustertest.Dial(c)
					defer db.Close()
					require.NoError(t, db.Put([]byte("k"), []byte("v"), nil))
					clients = append(clients, db)
				}

				agreed := c.Node(old).Stats().LastIndex
				for _, i := range others {
					c.Net.Cut(c.Addrs[old], c.Addrs[i])
					c.Net.Cut("client", c.Addrs[i])
				}
				var writers sync.WaitGroup
				for i, db := range clients {
					for j := range 3 {
						writers.Go(func() {
							// The write is lost on the old leader, and retried on the new leader.
							if err := db.Put(fmt.Appendf(nil, "lost-%d-%d", i, j), []byte("v"), nil); err != nil {
								t.Errorf("put: %v", err)
							}
						})
					}
				}
				ctx := clustertest.Context(t)
				for c.Node(old).Leader() == c.Addrs[old] && c.Node(old).Stats().LastIndex < agreed+10 && ctx.Err() == nil {
					time.Sleep(time.Millisecond)
				}

				c.LeaderAmong(others...)
				value := c.Put(others[0], "k")
				c.Truncate(others...)
				stale, reached := c.Node(old).Stats().LastIndex, c.Node(others[0]).Stats().AppliedIndex
				t.Logf("up to %d all agree; the old leader goes on to %d alone, the others have reached %d", agreed, stale, reached)

				// Reconnect the nodes but not the clients, whose writes would soon replace the
				// stale entries.
				c.Net.Partition(append(slices.Clone(c.Addrs), "client"), c.Addrs)
				c.WaitInstalled(old)
				at := c.Node(old).Stats().SnapshotIndex
				for range 3 {
					value = c.Put(others[0], "k")
					require.NoError(t, c.Node(old).ReadConsensus(clustertest.Context(t)))
				}
				if now := c.Node(old).Stats().SnapshotIndex; now != at {
					t.Errorf("a snapshot was installed twice, at indexes %d and %d", at, now)
				}

				c.Net.Heal()
				writers.Wait()
				c.WantEverywhere("k", value)
				c.WantEverywhere("k", c.Put(old, "k"))
				c.WantSameState()

				if !c.Options.InMemory {
					c.StopAbruptly(old)
					c.Start(old)
					c.WantEverywhere("lost-0-0", "v")
					c.WantSameState()
				}
			})
		})
	}
}

// A follower is killed when half of the snapshot has arrived. After its restart it removes that
// half, and gets a new transfer.
func TestFollowerLostDuringSnapshotTransfer(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, mode := range clustertest.StoreModes[:2] {
		t.Run(mode.Name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.NewWithManualSnapshots(t, func(o *skiff.Options) {
					o.TransferChunkSize = 64 << 10
					mode.Change(o)
				})
				leader := c.WaitLeader()
				away := c.Follower()
				other := 3 - leader - away
				c.StopAbruptly(away)
				const size = 4 << 20
				c.Fill(leader, size)
				value := c.Put(other, "k")
				c.Truncate(leader, other)

				var sent atomic.Int64
				half := make(chan struct{})
				var once sync.Once
				c.Net.OnWrite(func(from, to string, bytes int) {
					if to == c.Addrs[away] && sent.Add(int64(bytes)) > size/2 {
						once.Do(func() { close(half) })
					}
				})
				c.Start(away)
				select {
				case <-half:
				case <-clustertest.Context(t).Done():
					t.Fatal("no snapshot transfer")
				}
				c.StopAbruptly(away)
				c.Net.OnWrite(nil)
				c.Start(away)
				c.WantEverywhere("k", value)
				c.WantSameState()
				c.StopAbruptly(away)
				c.WantOneState(away)
			})
		})
	}
}
