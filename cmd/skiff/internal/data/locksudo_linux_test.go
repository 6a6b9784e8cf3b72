package data_test

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A command that runs as another user, as with sudo, cannot be killed when the lock is lost. "skiff
// lock" reports that, and does not claim that the command has exited.
func TestLostLockOfCommandByAnotherUser(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	setpriv, err := exec.LookPath("setpriv")
	if err != nil || os.Geteuid() != 0 {
		t.Skip("it needs root and setpriv, to take the right to send signals from skiff")
	}

	c := clitest.Single(t)
	out, in, err := os.Pipe()
	require.NoError(t, err)
	defer out.Close()
	lock := clitest.StartProcess(t, func(cmd *exec.Cmd) {
		cmd.Args = append([]string{"setpriv", "--bounding-set", "-kill", cmd.Path}, cmd.Args[1:]...)
		cmd.Path, cmd.Stderr = setpriv, in
	}, "lock", "job", "--ttl", "1s", "--node", c.Getenv["SKIFF_NODES"], "--",
		setpriv, "--reuid", "65534", "sh", "-c", "echo $$ >&2; exec sleep 1000")
	in.Close()

	lines, pid := bufio.NewReader(out), 0
	if _, err := fmt.Fscanln(lines, &pid); err != nil {
		t.Fatal(err)
	}
	kill := sync.OnceFunc(func() { _ = syscall.Kill(pid, syscall.SIGKILL) })
	defer kill() // if the test has failed

	clustertest.Until(t, "the end of the lock's lease", func() bool {
		for line := range strings.Lines(c.OK(t, "lease", "list")) {
			if strings.Contains(line, "job") {
				c.Run(t, "lease", "revoke", strings.Fields(line)[0])
				return true
			}
		}
		return false
	})

	for said := ""; !strings.Contains(said, "could not be killed"); {
		if said, err = lines.ReadString('\n'); err != nil || strings.Contains(said, "is ended") {
			t.Fatalf("stderr has %q, %v; want 'could not be killed', and no 'is ended' before it", said, err)
		}
	}

	kill()
	waitErr := clitest.SignalAndWait(t, lock)
	if lock.ProcessState.ExitCode() != 128+int(syscall.SIGKILL) {
		t.Errorf("skiff lock exits with %v, want exit code 137 (128 + SIGKILL)", waitErr)
	}
}
