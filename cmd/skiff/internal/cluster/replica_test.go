package cluster_test

import (
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
)

// The advice for a split brain, to stop the nodes, would lose the replica's newer writes.
func TestReplicaOfARecoveredClusterIsToBeReplaced(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, nil)
		replica := c.Add(func(o *skiff.Options) { o.Join, o.Nonvoter = c.AddrsOf(0), true })
		c.WaitReady()

		c.Stop(0)
		c.Recover(0)
		c.Start(0)
		time.Sleep(time.Minute) // the interval of the check for other clusters
		clustertest.Until(t, "the replica finds the other cluster", func() bool {
			s := c.Node(replica).Stats()
			return len(s.OtherClusterPeers) > 0 && strings.Contains(s.WaitingFor, "another cluster")
		})

		for _, command := range []string{"peers", "stats", "top --count 1"} {
			r := clitest.RunOn(t.Context(), clustertest.ClientOptions(c), nil,
				append(strings.Fields(command), "--node", c.Addrs[replica])...)
			if out := r.Stdout + r.Stderr; !strings.Contains(out, "replace this replica") || strings.Contains(out, "split brain") {
				t.Errorf("%s: got %+v, want only the advice to replace the replica", command, r)
			}
		}
	})
}
