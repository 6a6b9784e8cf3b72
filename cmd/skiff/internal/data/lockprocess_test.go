//go:build unix

package data_test

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// "skiff lock" forwards signals to the command, lets it write directly to standard error, and exits
// with its exit code. Background processes of the command do not keep the lock held.
func TestSignalToLock(t *testing.T) {
	t.Parallel()
	for name, signal := range map[string]os.Signal{"SIGINT": syscall.SIGINT, "SIGQUIT": syscall.SIGQUIT} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			signalToLock(t, signal)
		})
	}
}

func signalToLock(t *testing.T, signal os.Signal) {
	t.Helper()
	c := clitest.Single(t)
	out, in, err := os.Pipe()
	require.NoError(t, err)
	defer out.Close()
	lock := clitest.StartProcess(t, func(cmd *exec.Cmd) { cmd.Stderr = in }, "lock", "job", "--node", c.Getenv["SKIFF_NODES"], "--",
		// The background process reports its PID once it ignores SIGTERM. An earlier signal would
		// kill it.
		"sh", "-c", `trap "echo cleaned >&2; exit 6" TERM; sh -c 'trap "" TERM; echo $$ >&2; exec sleep 1000' & wait`)
	in.Close()
	lines, left := bufio.NewReader(out), 0
	if _, err := fmt.Fscanln(lines, &left); err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := syscall.Kill(left, syscall.SIGKILL); err != nil {
			t.Error(err)
		}
	}()
	waitErr := clitest.SignalAndWait(t, lock, signal)
	if lock.ProcessState.ExitCode() != 6 {
		t.Errorf("it ends with %v", waitErr)
	}
	if line, err := lines.ReadString('\n'); line != "cleaned\n" {
		t.Errorf("%q, %v", line, err)
	}
	c.OK(t, "lock", "job", "--wait", "10s", "--", "true")
}
