package consensus_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// slowDisk delays the writes of raft's stores: one fsync for the log, and two for each write of
// term or vote, as in bbolt.
type slowDisk struct {
	raft.LogStore
	raft.StableStore
	fsync atomic.Int64 // a time.Duration
}

func (d *slowDisk) sync(times int64) { time.Sleep(time.Duration(times * d.fsync.Load())) }

func (d *slowDisk) StoreLogs(entries []*raft.Log) error {
	d.sync(1)
	return d.LogStore.StoreLogs(entries)
}

func (d *slowDisk) Set(key, value []byte) error {
	d.sync(2)
	return d.StableStore.Set(key, value)
}

func (d *slowDisk) SetUint64(key []byte, value uint64) error {
	d.sync(2)
	return d.StableStore.SetUint64(key, value)
}

// slowCluster is a cluster with default timeouts, whose disks a test can slow down.
type slowCluster struct {
	*clustertest.Inspected
	disks []*slowDisk
}

func newSlowCluster(t *testing.T, size int) *slowCluster {
	c := new(slowCluster)
	c.Inspected = clustertest.Inspect(t, size, func(i int, s *clustertest.Start) {
		s.Timing, s.Logger = skiff.Timing{}, clustertest.Logger()
		clustertest.Stores(func(_ int, s *raftlog.Stores) {
			d := &slowDisk{LogStore: s.Log, StableStore: s.Stable}
			s.Log, s.Stable, c.disks = d, d, append(c.disks, d)
		})(i, s)
	})
	c.Ctx = t.Context()
	t.Cleanup(func() { c.slowDown(0, c.disks...) })
	for i := range size {
		require.NoError(t, c.Nodes[i].WaitReady(c.Ctx))
		c.Put(i, "before")
	}
	return c
}

func (c *slowCluster) slowDown(fsync time.Duration, disks ...*slowDisk) {
	for _, d := range disks {
		d.fsync.Store(int64(fsync))
	}
}

func (c *slowCluster) leader() int {
	for {
		for i, n := range c.Nodes {
			if _, err := n.Raft.Term(); err == nil {
				return i
			}
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// write returns how long a write through a node has taken, and fails the test after the limit.
func (c *slowCluster) write(node int, limit time.Duration) time.Duration {
	c.T.Helper()
	ctx, cancel := context.WithTimeout(c.Ctx, limit)
	defer cancel()
	begun := time.Now()
	require.NoError(c.T, c.Nodes[node].DB().WithContext(ctx).Put([]byte("k"), []byte("v"), nil))
	return time.Since(begun)
}

// keepWriting starts a write every second, whether or not earlier writes have returned.
func (c *slowCluster) keepWriting(node int) (stop func()) {
	ctx, cancel := context.WithCancel(c.Ctx)
	var writers sync.WaitGroup
	writers.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(time.Second) {
			writers.Go(func() { _ = c.Nodes[node].DB().Put([]byte("load"), nil, nil) })
		}
	})
	return func() { cancel(); writers.Wait() }
}

// When each fsync takes seconds, the cluster still elects a stable leader. Writes are slow, but
// reads are not.
func TestAllDisksAreSlow(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, test := range []struct {
		slow, nodes int
		fsync       time.Duration
	}{{3, 3, 3 * time.Second}, {3, 3, 5 * time.Second}, {5, 5, 5 * time.Second}, {2, 3, 3 * time.Second}} {
		t.Run(fmt.Sprintf("%d of %d nodes, %v", test.slow, test.nodes, test.fsync), func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := newSlowCluster(t, test.nodes)
				for i, first := 0, c.leader(); i < test.slow; i++ {
					c.slowDown(test.fsync, c.disks[(first+i)%test.nodes])
				}

				defer c.keepWriting(0)()
				time.Sleep(3 * time.Second) // the leader steps down
				t.Logf("first write after %v", c.write(1, 20*time.Minute))

				leader := c.Nodes[c.leader()]
				term := leader.Raft.CurrentTerm()
				for i := range 2 * test.nodes {
					c.write(i%test.nodes, 8*test.fsync)
					ctx, cancel := context.WithTimeout(c.Ctx, 4*test.fsync)
					clustertest.WantValue(t, c.Nodes[i%test.nodes].DB().WithContext(ctx), "k", "v")
					cancel()
				}

				if now, err := leader.Raft.Term(); now != term {
					t.Errorf("the leader did not last: got term %d, %v, want term %d", now, err, term)
				}
			})
		})
	}
}
