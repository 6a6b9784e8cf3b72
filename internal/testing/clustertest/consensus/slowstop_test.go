package consensus_test

import (
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// The target makes two or six fsyncs before it deposes the leader, depending on their order in the
// configuration.
func TestStopTransfersLeadershipOnSlowDisks(t *testing.T) {
	t.Parallel()
	for _, fsync := range []time.Duration{100 * time.Millisecond, 300 * time.Millisecond} {
		clustertest.Bubble(t, func(t *testing.T) {
			c := newSlowCluster(t, 3)
			leader := c.Nodes[2]
			require.NoError(t, leader.TransferLeadership(c.Ctx, leader.Address()))
			time.Sleep(2 * time.Second)
			c.slowDown(fsync, c.disks...)
			c.Put(2, "slow")
			warnings := leader.Subscribe(10, skiff.KindWarning)
			require.NoError(t, leader.Stop(c.Ctx))
			for e := range warnings.C {
				t.Errorf("with fsyncs of %v: got %v, want no warning", fsync, e)
			}
		})
	}
}
