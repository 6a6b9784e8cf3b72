//go:build unix

package data

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A daemon that ignores SIGTERM must not keep the lock held for ever. It is not killed either.
func TestWaitForAProcessGroupIsBounded(t *testing.T) {
	t.Parallel()
	cmd := exec.CommandContext(t.Context(), "sh", "-c", `sh -c 'trap "" TERM; echo; exec sleep 1000' & wait`)
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	tree, err := startTree(&cli.Env{}, cmd, false /* adopt */)
	require.NoError(t, err)
	defer tree.close()
	defer func() { require.NoError(t, signalGroup(cmd, syscall.SIGKILL)) }()
	_, err = out.Read(make([]byte, 1)) // the trap is set
	require.NoError(t, err)

	var stderr strings.Builder
	s := &lockSupervisor{processTree: tree, stderr: &stderr, groupWait: time.Millisecond}
	signals := make(chan os.Signal, 1)
	signals <- syscall.SIGTERM
	err = s.wait(signals, nil /* lost */)
	if err == nil || !strings.Contains(stderr.String(), "still runs") {
		t.Errorf("got %v and %q, want the command's failure and a notice about its group", err, stderr.String())
	}
	if !groupExists(cmd) {
		t.Error("the daemon was killed")
	}
}
