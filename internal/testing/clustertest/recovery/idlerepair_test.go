package recovery_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// These tests cover repairs in a cluster whose latest log entries are only the no-ops of elections.

func newIdleClusterAfterElections(t *testing.T) corruptibleCluster {
	c := newCorruptibleCluster(t, 3, nil)
	for range 8 { // more than TrailingLogs
		leader := c.WaitLeader()
		require.NoError(t, c.Node(leader).TransferLeadership(t.Context(), c.Addrs[1+leader%2]))
	}
	return c
}

// Elections write entries that are never applied. A copy is current although its index is below them.
func TestRepairAfterElectionsInIdleCluster(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newIdleClusterAfterElections(t)

		c.corruptAndDetect(t, 0)
		time.Sleep(time.Second)
		if c.restart(0) == nil {
			t.Fatal("the node is not repaired")
		}
		c.Stop(0)
		c.Start(0) // checks that the state and the log fit together
		c.Put(0, "later")
		c.WantSameState()
	})
}

// Without its own state, the node cannot know that its log was compacted only up to such entries.
func TestRepairOfLostStateInIdleCluster(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newIdleClusterAfterElections(t)
		time.Sleep(time.Second)
		require.NoError(t, c.Node(0).Snapshot(t.Context()))

		c.Stop(0)
		manifests, _ := filepath.Glob(filepath.Join(c.DirOf(0), "state", "*", "MANIFEST-*"))
		for _, manifest := range manifests {
			require.NoError(t, os.Remove(manifest))
		}
		n := c.NewNode(0)
		repaired := n.Subscribe(1, skiff.KindRepaired)
		require.NoError(t, n.Start(c.OnDisk(0, clustertest.Context(t))))
		c.Nodes[0] = n
		clustertest.NextOf[skiff.Repaired](t, repaired)

		c.Stop(0)
		c.Start(0) // checks that the state and the log fit together
		c.Put(0, "later")
		c.WantSameState()
	})
}

// After a crash, the source does not know that its no-ops are committed. With two voters, no leader
// can tell it before the repair.
func TestRepairFromCrashedSourceInIdleCluster(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newCorruptibleCluster(t, 2, clustertest.ManualSnapshots)
		for range 8 { // more than TrailingLogs
			leader := c.WaitLeader()
			require.NoError(t, c.Node(leader).TransferLeadership(t.Context(), c.Addrs[1-leader]))
		}
		time.Sleep(time.Second)
		require.NoError(t, c.Node(0).Snapshot(t.Context()))

		c.StopAbruptly(1)
		c.StopAbruptly(0)
		manifests, _ := filepath.Glob(filepath.Join(c.DirOf(0), "state", "*", "MANIFEST-*"))
		for _, manifest := range manifests {
			require.NoError(t, os.Remove(manifest))
		}
		c.Start(1)
		c.Start(0)

		c.Stop(0)
		c.Start(0) // checks that the state and the log fit together
		c.Put(0, "later")
		c.WantSameState()
	})
}
