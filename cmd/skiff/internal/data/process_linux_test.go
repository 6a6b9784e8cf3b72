package data

import (
	"os/exec"
	"syscall"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestZombiesDoNotKeepAGroup(t *testing.T) {
	t.Parallel()
	cmd := exec.CommandContext(t.Context(), "sleep", "1000")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	if !groupExists(cmd) {
		t.Fatal("a running process does not count")
	}
	require.NoError(t, cmd.Process.Kill())
	clustertest.Until(t, "the zombie does not count", func() bool { return !groupExists(cmd) })
}
