package data_test

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// scriptsWithAWorker run the worker "$0" in a process group of its own. They print their PID when
// the worker's parent is final. They start nothing after that: if a SIGINT arrives while dash
// starts a command, dash waits for that command.
var scriptsWithAWorker = map[string]string{
	"timeout": `timeout 100 sh -c "$0" & echo script $$; wait`,
	"orphan":  `(setsid sh -c "$0" &); sleep 100 & echo script $$; wait`,
}

// workerUnderLock is "skiff lock" with a script that has started its worker.
type workerUnderLock struct {
	cli            *clitest.CLI
	lock           *exec.Cmd
	keyboard       io.Writer // nil without a terminal
	script, worker int
}

func startWorker(t *testing.T, script, onTerm string, onTerminal bool) workerUnderLock {
	t.Helper()
	w := workerUnderLock{cli: clitest.Single(t)}
	out, in, err := os.Pipe()
	require.NoError(t, err)
	t.Cleanup(func() { _ = out.Close() })

	worker := fmt.Sprintf(`trap '%s' TERM; echo worker $$; for i in $(seq 600); do sleep 0.1; done`, onTerm)
	w.lock = clitest.StartProcess(t, func(cmd *exec.Cmd) {
		cmd.Stdout = in
		if onTerminal {
			w.keyboard, cmd.Stdin = clitest.OpenTerminal(t)
			cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
		}
	}, "lock", "job", "--ttl", "10s", "--node", w.cli.Getenv["SKIFF_NODES"], "--", "sh", "-c", script, worker)
	require.NoError(t, in.Close())

	require.NoError(t, out.SetReadDeadline(time.Now().Add(clitest.Timeout)))
	lines, pids := bufio.NewReader(out), map[string]int{}
	for range 2 {
		var name string
		var pid int
		_, err := fmt.Fscanln(lines, &name, &pid)
		require.NoError(t, err)
		pids[name] = pid
	}
	w.script, w.worker = pids["script"], pids["worker"]
	return w
}

// workerRuns reports whether the worker exists, and is neither a zombie (Z) nor being reaped (X).
func (w workerUnderLock) workerRuns() bool {
	status, err := os.ReadFile("/proc/" + strconv.Itoa(w.worker) + "/status")
	return err == nil && !regexp.MustCompile(`State:\t[ZX]`).Match(status)
}

func TestLockWaitsForWorkersInOtherGroups(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	terminate := func(w workerUnderLock) error { return w.lock.Process.Signal(syscall.SIGTERM) }
	for cause, test := range map[string]struct {
		onTerminal bool
		end        func(workerUnderLock) error
	}{
		"SIGTERM":               {end: terminate},
		"SIGTERM on a terminal": {onTerminal: true, end: terminate},
		"SIGTERM to the group": {end: func(w workerUnderLock) error {
			return syscall.Kill(-w.script, syscall.SIGTERM)
		}},
		"Ctrl-C": {onTerminal: true, end: func(w workerUnderLock) error {
			_, err := w.keyboard.Write([]byte{3})
			return err
		}},
	} {
		for name, script := range scriptsWithAWorker {
			t.Run(cause+", "+name, func(t *testing.T) {
				t.Parallel()
				// The worker also ignores the SIGHUP at the end of the terminal's session.
				w := startWorker(t, script, `trap "" TERM HUP; sleep 1; exit`, test.onTerminal)
				begun := time.Now()
				require.NoError(t, test.end(w))

				_ = clitest.SignalAndWait(t, w.lock)
				if runs := w.workerRuns(); runs || time.Since(begun) > 50*time.Second {
					t.Errorf("after %v, the worker runs: %t; want it terminated", time.Since(begun), runs)
				}
			})
		}
	}
}

// timeout leaves the terminal's process group, so only skiff gets the SIGINT.
func TestCtrlCEndsCommandInItsOwnGroup(t *testing.T) {
	t.Parallel()
	w := startWorker(t, `echo script $$; exec timeout 100 sh -c "$0"`, "exit", true /* onTerminal */)
	begun := time.Now()
	_, err := w.keyboard.Write([]byte{3})
	require.NoError(t, err)

	_ = clitest.SignalAndWait(t, w.lock)
	if runs := w.workerRuns(); runs || time.Since(begun) > 50*time.Second {
		t.Errorf("after %v, the worker runs: %t; want it terminated", time.Since(begun), runs)
	}
}

func TestLostLockKillsWorkersInOtherGroups(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, script := range scriptsWithAWorker {
		for _, onTerminal := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, terminal %t", name, onTerminal), func(t *testing.T) {
				t.Parallel()
				w := startWorker(t, script, "" /* ignore SIGTERM */, onTerminal)
				begun := time.Now()
				_, onlyLease, _ := strings.Cut(w.cli.OK(t, "lease", "list"), "\n")
				w.cli.OK(t, "lease", "revoke", strings.Fields(onlyLease)[0])

				_ = clitest.SignalAndWait(t, w.lock)
				clustertest.Until(t, "the worker exits", func() bool { return !w.workerRuns() })
				if time.Since(begun) > 50*time.Second {
					t.Error("the worker ran to its end")
				}
			})
		}
	}
}

// A long job must not fill the process table with the zombies of its orphans.
func TestLockReapsOrphans(t *testing.T) {
	t.Parallel()
	w := startWorker(t, scriptsWithAWorker["orphan"], "exit", false /* onTerminal */)
	require.NoError(t, syscall.Kill(w.worker, syscall.SIGKILL))
	clustertest.Until(t, "the zombie is gone", func() bool { return syscall.Kill(w.worker, 0) != nil })
	_ = clitest.SignalAndWait(t, w.lock, syscall.SIGTERM)
}

// A script that ends with "exec skiff lock" leaves its earlier children to skiff.
func TestLockLeavesInheritedChildrenAlone(t *testing.T) {
	t.Parallel()
	out, in, err := os.Pipe()
	require.NoError(t, err)
	defer out.Close()
	lock := clitest.StartProcess(t, func(cmd *exec.Cmd) {
		cmd.Args = append([]string{"sh", "-c", `sleep 100 & export OTHER=$!; exec "$0" "$@"`}, cmd.Args...)
		cmd.Path, cmd.Stdout = "/bin/sh", in
	}, "lock", "job", "--node", clitest.Single(t).Getenv["SKIFF_NODES"], "--", "sh", "-c", "echo $OTHER; sleep 100")
	require.NoError(t, in.Close())

	var other workerUnderLock
	_, err = fmt.Fscanln(out, &other.worker)
	require.NoError(t, err)
	_ = clitest.SignalAndWait(t, lock, syscall.SIGTERM)
	if !other.workerRuns() {
		t.Fatal("the other child was terminated")
	}
	require.NoError(t, syscall.Kill(other.worker, syscall.SIGKILL))
}
