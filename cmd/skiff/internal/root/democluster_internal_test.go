package root

import (
	"context"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// Users can partition a node in the web UI. The shell must still find the leader of the other
// nodes.
func TestFindsLeaderDuringPartition(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	cluster, err := StartDemoCluster(t.Context(), t.TempDir(), nil)
	require.NoError(t, err)
	defer func() {
		if err := cluster.Stop(); err != nil {
			t.Error(err)
		}
	}()
	cluster.network.Cut(0, 1, true)
	cluster.network.Cut(0, 2, true)
	for cluster.nodes[0].Node().Stats().Ready {
		time.Sleep(10 * time.Millisecond)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	leader, err := cluster.find(ctx, "leader")
	if err != nil || leader.number == 1 {
		t.Errorf("got the leader %v, %v, want a node other than the partitioned node 1", leader, err)
	}
}
