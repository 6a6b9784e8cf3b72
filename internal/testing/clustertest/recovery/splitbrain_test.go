package recovery_test

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/backup"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// Two of three voters are lost, the third becomes a new cluster, and the two return. Both sides
// report each other until one has joined the other.
func TestReturningMajorityIsReported(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, remake := range map[string]func(c *clustertest.Cluster, file []byte){
		"recover": func(c *clustertest.Cluster, _ []byte) { c.Recover(0) },
		"restore": func(c *clustertest.Cluster, file []byte) {
			c.Wipe(0)
			_, err := backup.Restore(clustertest.Context(c.T), bytes.NewReader(file), c.Addrs[0], c.DirOf(0))
			require.NoError(c.T, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 3, nil)
				var file bytes.Buffer
				_, err := c.Node(0).DB().Cluster().Backup(clustertest.Context(t), &file)
				require.NoError(t, err)

				for i := range c.Nodes {
					c.StopAbruptly(i)
				}
				remake(c, file.Bytes())
				c.Start(0)
				c.WaitReady()
				wantOtherCluster(c, 0) // nodes that are down do not count

				c.ChangeNode = func(_ int, o *skiff.Options) { o.Peers = nil } // their member list suffices
				c.Start(1)
				c.Start(2)
				c.WantOnly("new", c.Put(0, "new"), []int{0}, []int{1, 2})
				time.Sleep(time.Minute + 10*time.Second)
				wantOtherCluster(c, 0, 1, 2)
				wantOtherCluster(c, 1, 0)
				wantOtherCluster(c, 2, 0)

				c.Stop(1)
				c.Stop(2)
				c.Wipe(1)
				c.Joiners[1] = clustertest.Standby
				c.Start(1)
				time.Sleep(10 * time.Second)
				wantOtherCluster(c, 0) // nor do nodes without a cluster
				c.Join(0, 1)
				time.Sleep(2 * time.Minute)
				wantOtherCluster(c, 0)
				wantOtherCluster(c, 1)
			})
		})
	}
}

// The split is also reported if a partition hides it at first.
func TestSplitBrainIsReportedAfterPartition(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		c.WantEverywhere("k", c.Put(0, "k"))

		c.Stop(0)
		c.Isolate(0)
		c.Recover(0)
		c.Start(0)
		c.WaitReady()

		c.Net.Heal()
		time.Sleep(time.Minute + 10*time.Second)
		wantOtherCluster(c, 0, 1, 2)
		wantOtherCluster(c, 1, 0)
		wantOtherCluster(c, 2, 0)
	})
}

// wantOtherCluster checks which nodes node i reports as being in another cluster.
func wantOtherCluster(c *clustertest.Cluster, i int, others ...int) {
	c.T.Helper()
	if got, want := c.Node(i).Stats().OtherClusterPeers, c.AddrsOf(others...); !slices.Equal(got, want) {
		c.T.Errorf("node %d reports %q in another cluster, want %q", i, got, want)
	}
}
