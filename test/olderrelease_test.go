package test

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/test/cluster"
	"github.com/skiffdb/skiff/test/process"
	"github.com/skiffdb/skiff/test/released"
)

// A node refuses to start or join beside a voter from before the latest release. Its error names two
// ways to upgrade, and both keep the data.
func TestUpgradeOfAnOlderRelease(t *testing.T) {
	t.Parallel()
	olderRelease := released.States[len(released.States)-2]
	older, latest := buildRelease(t, olderRelease), buildRelease(t, released.Supported)
	advice := fmt.Sprintf("runs %s, which cannot be in one cluster with %s; "+
		"first upgrade the nodes one by one to %s, or, if they have disks, stop all and then start them with %[2]s",
		olderRelease.Name, skiff.Version, released.Supported.Name)

	t.Run("stop all nodes", func(t *testing.T) {
		c := newClusterWithAKey(t, older)
		c.Stop(0)
		wantText(t, c.StartFails(0, currentVersion), advice)
		wantText(t, c.JoinFails(1, currentVersion), advice)
		c.Restart(0) // the refused start has left the directory to the older version
		c.Settle(0)

		for _, i := range c.Members() {
			c.Stop(i)
		}
		for i := range 2 {
			c.Install(i, currentVersion)
			c.Restart(i)
		}
		c.Settle(0)
		c.Settle(1)

		// The operator forgets one machine. The cluster does not wait for it, and it stops when it returns.
		db := c.Client().WithContext(testmode.Context(t))
		require.NoError(t, db.KeepTTL().Put([]byte("key"), []byte("old"), nil))
		wantText(t, c.StartFails(2, older), skiff.ErrOutdated.Error(), released.Supported.Name+" or later")
		c.Install(2, currentVersion)
		c.Restart(2)
		wantUpgraded(t, c)

		// There is no way back.
		c.Stop(0)
		wantText(t, c.StartFails(0, latest), skiff.ErrOutdated.Error())
		wantText(t, c.JoinFails(1, latest), "needs "+skiff.Version+" or later")
	})

	t.Run("through the latest release", func(t *testing.T) {
		c := newClusterWithAKey(t, older)
		c.SwapBinary(0, latest)
		c.SwapBinary(1, latest)
		wantText(t, c.JoinFails(1, currentVersion), c.IP(2), advice) // it knows only a node that is new enough
		c.SwapBinary(2, latest)

		c.SwapBinary(0, currentVersion)
		c.Eventually("node 0 leads", func(ctx context.Context) error {
			return c.Client().Cluster().TransferLeadership(ctx, c.Address(0))
		})
		wantText(t, c.JoinFails(0, older), "needs "+released.Supported.Name+" or later")

		c.SwapBinary(1, currentVersion)
		c.SwapBinary(2, currentVersion)
		wantUpgraded(t, c)
	})
}

// buildRelease returns the path of a release's skiff command.
func buildRelease(t *testing.T, release released.State) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "skiff")
	require.NoError(t, process.BuildWithin(released.Sources(t, release), "", path))
	return path
}

func newClusterWithAKey(t *testing.T, command string) *cluster.Cluster {
	t.Helper()
	c := cluster.New(t, cluster.Options{Command: command, Flags: []string{"--heartbeat-timeout", "300ms"}})
	if out, err := exec.Command(command, "put", "key", "old", "--node", c.Address(0)).CombinedOutput(); err != nil {
		t.Fatalf("put: %v: %s", err, out)
	}

	err := c.Client().WithContext(testmode.Context(t)).Put([]byte("key"), []byte("new"), nil)
	if !errors.Is(err, skiff.ErrOutdated) || !errors.Is(err, skiff.ErrNotApplied) {
		t.Errorf("a put of this version: got %v, want ErrNotApplied with ErrOutdated", err)
	}
	return c
}

// wantUpgraded waits until all nodes are at this version's feature level. They must have the key,
// and the refused nodes must not be members.
func wantUpgraded(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	for _, i := range c.Members() {
		c.Settle(i)
		db := c.DB(i).WithContext(testmode.Context(t))
		if value, err := db.Get([]byte("key"), nil); err != nil || string(value) != "old" {
			t.Errorf("node %d: got %q, %v, want the old value", i, value, err)
		}

		c.Eventually("raise the feature level", func(ctx context.Context) error {
			stats, err := db.NodeStats(ctx)
			if err == nil && (stats.FeatureLevel < stats.SupportedLevel || len(stats.Peers) != len(c.Members())) {
				err = fmt.Errorf("node %d is at level %d, with the members %v", i, stats.FeatureLevel, stats.Peers)
			}
			return err
		})
	}
	wantSameState(t, c)
}

func wantText(t *testing.T, output string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(output, part) {
			t.Errorf("got %q, want %q in it", output, part)
		}
	}
}
