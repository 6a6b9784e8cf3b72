//go:build unix

package data_test

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/base/shell"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// "skiff lock" forwards signals to the command, lets it write directly to standard error, and exits
// with its exit code.
func TestSignalToLock(t *testing.T) {
	testmode.OnlyFull(t)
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
		"sh", "-c", `trap "echo cleaned >&2; exit 6" TERM; sh -c 'echo started >&2; exec sleep 1000' & wait`)
	in.Close()
	lines := bufio.NewReader(out)
	_, err = lines.ReadString('\n')
	require.NoError(t, err)

	waitErr := clitest.SignalAndWait(t, lock, signal)
	if lock.ProcessState.ExitCode() != 6 {
		t.Errorf("skiff lock exits with %v, want the command's exit code 6", waitErr)
	}
	if line, err := lines.ReadString('\n'); line != "cleaned\n" {
		t.Errorf("after the signal, the command prints %q, %v; want %q", line, err, "cleaned\n")
	}
	c.OK(t, "lock", "job", "--wait", "10s", "--", "true")
}

// startScript runs a shell script under a lock. The script starts the program "$0", which must print
// a line once it has set its traps. startScript returns that line, and the output that follows it.
func startScript(t *testing.T, c *clitest.CLI, script, program string) (lock *exec.Cmd, line string, rest io.Reader) {
	t.Helper()
	out, in, err := os.Pipe()
	require.NoError(t, err)
	t.Cleanup(func() { _ = out.Close() })
	lock = clitest.StartProcess(t, func(cmd *exec.Cmd) { cmd.Stdout = in },
		"lock", "job", "--ttl", "5s", "--node", c.Getenv["SKIFF_NODES"], "--", "sh", "-c", script, program)
	require.NoError(t, in.Close())
	require.NoError(t, out.SetReadDeadline(time.Now().Add(clitest.Timeout)))
	lines := bufio.NewReader(out)
	line, err = lines.ReadString('\n')
	require.NoError(t, err)
	return lock, strings.TrimSpace(line), lines
}

// scriptsWithAProgram exit at once on SIGTERM, without waiting for their program.
var scriptsWithAProgram = map[string]string{
	"the shell dies":       `sh -c "$0"; echo not reached`,
	"the shell has a trap": `trap 'exit 1' TERM; sh -c "$0" & wait`,
}

func TestTerminatedLockWaitsForTheProgramOfAScript(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, script := range scriptsWithAProgram {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			finished := filepath.Join(t.TempDir(), "finished")
			slowShutdown := fmt.Sprintf(`finish() { sleep 1; : >%s; exit; }; trap finish TERM; echo started; while :; do sleep 0.1; done`,
				shell.Quote(finished))
			lock, _, _ := startScript(t, clitest.Single(t), script, slowShutdown)
			_ = clitest.SignalAndWait(t, lock, syscall.SIGTERM)
			if _, err := os.Stat(finished); err != nil {
				t.Errorf("the lock was released before the program had finished: %v", err)
			}
		})
	}
}

// systemd signals the command's processes itself, so the shell can die before skiff gets its signal.
func TestLockWaitsForAGroupThatOthersHaveTerminated(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	finished := filepath.Join(t.TempDir(), "finished")
	slowShutdown := fmt.Sprintf(`finish() { sleep 1; : >%s; exit; }; trap finish TERM; echo $PPID; while :; do sleep 0.1; done`,
		shell.Quote(finished))
	lock, line, _ := startScript(t, clitest.Single(t), scriptsWithAProgram["the shell dies"], slowShutdown)
	group, err := strconv.Atoi(line)
	require.NoError(t, err)
	require.NoError(t, syscall.Kill(-group, syscall.SIGTERM))
	_ = clitest.SignalAndWait(t, lock)
	if _, err := os.Stat(finished); err != nil {
		t.Errorf("the lock was released before the program had finished: %v", err)
	}
}

func TestLostLockKillsTheProgramOfAScript(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, script := range scriptsWithAProgram {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := clitest.Single(t)
			lock, _, output := startScript(t, c, script, `trap "" TERM; echo started; sleep 20; echo survived`)
			_, onlyLease, _ := strings.Cut(c.OK(t, "lease", "list"), "\n")
			c.OK(t, "lease", "revoke", strings.Fields(onlyLease)[0])
			_ = clitest.SignalAndWait(t, lock)
			if rest, err := io.ReadAll(output); len(rest) > 0 || err != nil {
				t.Errorf("the program printed %q (%v), want it to be killed", rest, err)
			}
		})
	}
}

func TestBackgroundProcessDoesNotKeepTheLock(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	lock, line, _ := startScript(t, c, `sh -c "$0" &`, `echo $$; exec sleep 30`)
	pid, err := strconv.Atoi(line)
	require.NoError(t, err)
	require.NoError(t, clitest.SignalAndWait(t, lock))
	c.OK(t, "lock", "job", "--try", "--", "true")
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Errorf("the background process was gone when the lock was released: %v", err)
	}
}
