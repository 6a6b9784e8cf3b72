package recovery_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A scan opens without an error, and meets the corruption later. It counts as one failed read.
func TestFailedScanIsCounted(t *testing.T) {
	t.Parallel()
	for _, caller := range []string{"process", "process that ignores the error", "client"} {
		t.Run(caller, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := newCorruptibleCluster(t, 1, nil)
				db := c.Node(0).DB()
				if caller == "client" {
					db = clustertest.Dial(c.Cluster)
				}
				scan := func() (counts skiff.ReadCounts, err error) {
					it := db.WithConsistency(skiff.StaleReads).NewIterator(nil, nil)
					for it.Next() {
					}
					if caller != "process that ignores the error" {
						err = errors.Join(it.Error(), it.Error())
					}
					it.Release()
					return c.Node(0).Stats().Reads.Stale, err
				}

				if got, err := scan(); got.Failed != 0 || err != nil {
					t.Fatalf("intact state: got %+v and %v, want no failure", got, err)
				}

				c.corrupt(t, 0, damagedKey)
				if got, err := scan(); got.Failed != 1 {
					t.Errorf("corrupt state: got %+v after the error %v, want 1 failed read", got, err)
				}
			})
		})
	}
}

// A missing key, and a read after the release, are no failures of the node.
func TestMisusedSnapshotIsNotCounted(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		node := clustertest.New(t, 1, clustertest.InMemory).Node(0)
		snapshot, err := node.DB().GetSnapshot()
		require.NoError(t, err)

		_, _ = snapshot.Get([]byte("missing"), nil)
		it := snapshot.NewIterator(nil, nil)
		it.Release()
		it.Next()
		_ = it.Error()
		snapshot.Release()
		_, _ = snapshot.Get([]byte("missing"), nil)

		if got := node.Stats().Reads.Total().Failed; got != 0 {
			t.Errorf("got %d failed reads, want 0", got)
		}
	})
}

// Stats has the damage while a start repairs it, and the time of the repair afterwards.
func TestStatsOfARepair(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newCorruptibleCluster(t, 3, nil)
		c.corruptAndDetect(t, 0)
		c.Stop(0)
		c.Put(1, "k") // or the source's copy may end before the start of the first node's log

		c.Net.SetLinks(memnet.Link{Delay: 100 * time.Millisecond})
		begun, node, started := time.Now(), c.NewNode(0), make(chan error)
		go func() { started <- node.Start(clustertest.Context(t)) }()
		synctest.Wait() // until it waits for the network
		if s := node.Stats(); s.State != skiff.StateStopped || s.Damage == "" || !s.RepairedAt.IsZero() {
			t.Errorf("during the repair: got the state %s, the damage %q and the time %v; want stopped, damage, and no time",
				s.State, s.Damage, s.RepairedAt)
		}

		require.NoError(t, <-started)
		c.Nodes[0] = node
		if s := node.Stats(); s.Damage != "" || !s.RepairedAt.After(begun) {
			t.Errorf("after the repair: got the damage %q and the time %v; want none, and a time after %v",
				s.Damage, s.RepairedAt, begun)
		}

		c.restart(0)
		if at := c.Node(0).Stats().RepairedAt; !at.IsZero() {
			t.Errorf("after a start without a repair: got the time %v, want none", at)
		}
	})
}
