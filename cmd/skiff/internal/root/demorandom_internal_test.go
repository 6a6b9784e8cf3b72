package root

import (
	"context"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// randomDemoLines are what a user tries. NODE stands for the name of a node.
var randomDemoLines = []string{
	"put k v", "on NODE get k", "use NODE", "kill NODE", "restart", "restart NODE", "partition NODE", "heal", "heal",
	"weaken NODE", "transfer NODE", "wait NODE", "leave NODE", "leave NODE", "join NODE", "join NODE --nonvoter",
}

// No sequence of commands leads the demo into a dead end, not even across its restarts with --dir.
// The commands themselves may fail, for example without a quorum.
func TestDemoSurvivesRandomCommands(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	random := rand.New(rand.NewPCG(clustertest.Seed(t), 0))
	dir := t.TempDir()
	sessions := 2
	if testmode.Deep() {
		sessions = 10
	}
	for session := range sessions {
		cluster, err := StartDemoCluster(testmode.Context(t), dir, nil)
		require.NoError(t, err)
		t.Cleanup(func() { _ = cluster.Stop() })
		s := newShell(&cli.Env{Stdout: io.Discard, Stderr: io.Discard}, cluster)
		typeRandomLines(t, s, random)
		if session%2 == 1 { // otherwise the next start has to cope with the result
			wantRecovery(t, s)
		}
		require.NoError(t, cluster.Stop())
	}
}

// A node that was removed while it was down learns that only from a leader. "restart" has it join
// again, also if the same command first has to restore the quorum.
func TestDemoRestartRejoinsAfterAnElection(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	ctx := testmode.Context(t)
	cluster, err := StartDemoCluster(ctx, t.TempDir(), nil)
	require.NoError(t, err)
	t.Cleanup(func() { _ = cluster.Stop() })
	s := newShell(&cli.Env{Stdout: io.Discard, Stderr: io.Discard}, cluster)

	for _, line := range []string{
		"put k v", "kill 2", "leave 2", "kill 1", "kill 3", "restart 2", "use 2", "restart", "expect v get k",
	} {
		if err := s.run(ctx, line); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
	}
}

func typeRandomLines(t *testing.T, s *shell, random *rand.Rand) {
	names := s.cluster.names()
	for range 10 {
		line := randomDemoLines[random.IntN(len(randomDemoLines))]
		line = strings.Replace(line, "NODE", names[random.IntN(len(names))], 1)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second) // the user presses Ctrl-C
		t.Logf("%s: %v", line, s.run(ctx, line))
		cancel()
	}
}

// wantRecovery heals the network, and restarts and joins all nodes. A put must then work, and the
// command checksum must find three equal replicas.
func wantRecovery(t *testing.T, s *shell) {
	t.Helper()
	ctx := testmode.Context(t)
	for _, line := range []string{"heal", "restart", "join 1", "join 2", "join 3", "put k healed", "checksum"} {
		if err := s.run(ctx, line); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
	}
	for _, n := range s.cluster.nodes {
		if !strings.Contains(s.out.String(), n.address) {
			t.Errorf("node %d is missing among the checksums:\n%s", n.number, &s.out)
		}
	}
}
