package clustertest

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// ManualSnapshots disables automatic snapshots, and keeps only one trailing log entry after a
// snapshot.
func ManualSnapshots(o *skiff.Options) {
	o.SnapshotInterval = time.Hour
	o.TrailingLogs = 1
}

// Snapshot takes a snapshot on each of the nodes.
func (c *Cluster) Snapshot(nodes ...int) {
	c.T.Helper()
	for _, i := range nodes {
		if err := c.Node(i).Snapshot(Context(c.T)); err != nil {
			c.T.Fatalf("snapshot on node %d: %v", i, err)
		}
	}
}

// StoreModes lists the storage configurations: the two Raft log stores, and in-memory.
var StoreModes = []struct {
	Name   string
	Change func(*skiff.Options)
}{
	{"bolt", func(o *skiff.Options) { o.LogStore = skiff.LogStoreBolt }},
	{"wal", func(o *skiff.Options) { o.LogStore = skiff.LogStoreWAL }},
	{"memory", func(o *skiff.Options) { o.InMemory = true }},
}

// NewWithManualSnapshots starts a three-node cluster without automatic snapshots.
func NewWithManualSnapshots(t *testing.T, mode func(*skiff.Options)) *Cluster {
	return New(t, 3, func(o *skiff.Options) { ManualSnapshots(o); mode(o) })
}

// Truncate takes a snapshot on each of the nodes, which truncates their Raft logs.
func (c *Cluster) Truncate(nodes ...int) {
	c.T.Helper()
	c.Snapshot(nodes...)
}

// LeaderAmong waits until one of the nodes is the leader, and returns its number. The nodes must be
// connected.
func (c *Cluster) LeaderAmong(nodes ...int) int {
	c.T.Helper()
	ctx := Context(c.T)
	for {
		for _, i := range nodes {
			if err := c.Node(i).WaitReady(ctx); err != nil {
				c.T.Fatalf("node %d is not ready: %v", i, err)
			}
			if c.Node(i).Leader() == c.Addrs[i] {
				return i
			}
		}
		time.Sleep(time.Millisecond)
	}
}

// WantOneState checks that node i, which must be stopped, has exactly one state directory on disk.
func (c *Cluster) WantOneState(i int) {
	c.T.Helper()
	states, err := filepath.Glob(filepath.Join(c.Dir, fmt.Sprint(i), "state", "state-*"))
	if err != nil || len(states) != 1 {
		c.T.Errorf("states on disk: got %v, %v, want exactly one", states, err)
	}
}

// Fill writes size bytes of incompressible data through node i, rounded down to 256 KiB.
func (c *Cluster) Fill(i, size int) {
	c.T.Helper()
	const valueSize = 256 << 10
	rnd := rand.NewChaCha8([32]byte{})
	for n := range size / valueSize {
		value := make([]byte, valueSize)
		_, _ = rnd.Read(value) // never fails
		require.NoError(c.T, c.Node(i).DB().Put(fmt.Appendf(nil, "fill-%d", n), value, nil))
	}
}

// WriteInBackground writes through the nodes until the returned function is called.
func (c *Cluster) WriteInBackground(nodes ...int) (stop func()) {
	done := make(chan struct{})
	var writers sync.WaitGroup
	for _, i := range nodes {
		db := c.Node(i).DB()
		writers.Go(func() {
			for n := 0; ; n++ {
				select {
				case <-done:
					return
				default:
				}
				if err := db.Put(fmt.Appendf(nil, "background-%d-%d", i, n%100), fmt.Append(nil, n), nil); err != nil {
					c.T.Errorf("put on node %d: %v", i, err)
					return
				}
				time.Sleep(time.Millisecond) // in a bubble, time advances only during waits
			}
		})
	}
	return func() { close(done); writers.Wait() }
}

// WaitInstalled waits until a node without automatic snapshots has received a snapshot and has
// caught up.
func (c *Cluster) WaitInstalled(i int) {
	c.T.Helper()
	require.NoError(c.T, c.Node(i).ReadConsensus(Context(c.T)))
	if c.Node(i).Stats().SnapshotIndex == 0 {
		c.T.Error("not installed: there is no snapshot, and the node took none itself")
	}
}

// Laggard is a three-node cluster with one partitioned follower, Away. The other nodes have
// truncated entries that Away lacks, so it needs a snapshot transfer.
type Laggard struct {
	*Cluster
	Leader, Other, Away int
}

func NewLaggard(t *testing.T, size int, change func(*skiff.Options)) Laggard {
	c := NewWithManualSnapshots(t, change)
	l := Laggard{Cluster: c, Leader: c.WaitLeader(), Away: c.Follower()}
	l.Other = 3 - l.Leader - l.Away
	c.WantEverywhere("before", c.Put(l.Away, "before"))
	c.Net.Partition(c.Addrs, []string{c.Addrs[l.Away]}, []string{c.Addrs[l.Leader], c.Addrs[l.Other]})
	c.Fill(l.Leader, size)
	c.Truncate(l.Leader, l.Other)
	if leader := c.LeaderAmong(l.Leader, l.Other); leader != l.Leader {
		l.Leader, l.Other = l.Other, l.Leader
	}
	return l
}
