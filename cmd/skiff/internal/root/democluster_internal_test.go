package root

import (
	"context"
	"io"
	"testing"
	"time"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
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

// A node that was removed while it was down needs two starts. If the user interrupts "restart" after the
// first, the node runs until it learns of its removal. The next "restart" must not take it for a member.
func TestRestartCompletesAnInterruptedRestart(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	ctx := testmode.Context(t)
	cluster, err := StartDemoCluster(ctx, t.TempDir(), nil)
	require.NoError(t, err)
	defer func() { require.NoError(t, cluster.Stop()) }()
	s, removed := newShell(&cli.Env{Stdout: io.Discard, Stderr: io.Discard}, cluster), cluster.nodes[1]

	require.NoError(t, s.run(ctx, "kill 2"))
	require.NoError(t, s.run(ctx, "leave 2"))
	clustertest.Until(t, "the others have removed the node", func() bool { return cluster.hasLeft(removed) })
	require.NoError(t, removed.restart(ctx)) // only the first start

	require.NoError(t, s.run(ctx, "restart"))

	require.NoError(t, s.run(ctx, "on 2 put k v"))
}
