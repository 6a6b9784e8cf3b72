//go:build unix

package node_test

import (
	"bufio"
	"bytes"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/cmd/skiff/internal/daemon"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// TestServeWithoutReaderOfItsLog checks that a node works, and exits on a signal, even if its log
// and its events are never read.
func TestServeWithoutReaderOfItsLog(t *testing.T) {
	t.Parallel()
	full, closed := clitest.BrokenPipes(t)
	for name, test := range map[string]struct {
		pipe *os.File
		args []string
	}{
		"gone":              {closed, nil},
		"gone, with events": {closed, []string{"--events"}},
		"stuck":             {full, []string{"--events"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if test.pipe == full {
				testmode.OnlyDeep(t) // slow: the process waits before it drops the last lines
			}

			addresses, err := freeport.Addresses(1)
			require.NoError(t, err)
			args := append([]string{"serve", addresses[0], "--in-memory", "--log-level", "debug"}, test.args...)
			node := clitest.StartProcess(t, func(cmd *exec.Cmd) { cmd.Stdout, cmd.Stderr = test.pipe, test.pipe }, args...)

			c := clitest.On(addresses...)
			for begin := time.Now(); c.Run(t, "put", "k", "v").Code != 0; {
				if time.Since(begin) > clitest.Timeout {
					t.Fatal("the node takes no writes")
				}
			}

			if err := clitest.SignalAndWait(t, node, syscall.SIGTERM); err != nil {
				t.Error(err)
			}
		})
	}
}

// TestServeUnderSystemd checks the notifications for Type=notify. It also checks that SIGHUP shuts
// the node down gracefully, even if it is repeated, as by systemd or a closed terminal.
func TestServeUnderSystemd(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	addresses, err := freeport.Addresses(1)
	require.NoError(t, err)
	for name, args := range map[string][]string{
		"a node":    {"serve", addresses[0], "--in-memory"},
		"an outbox": {"outbox", "serve", "--dir", t.TempDir(), "--http", "127.0.0.1:0", "--node", addresses[0]},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runUnderSystemd(t, args...)
		})
	}
}

func runUnderSystemd(t *testing.T, args ...string) {
	t.Helper()
	socket := filepath.Join(testmode.SocketDir(t), "notify")
	manager, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: socket, Net: "unixgram"})
	require.NoError(t, err)
	defer manager.Close()

	next := func() string {
		message := make([]byte, 100)
		if err := manager.SetReadDeadline(time.Now().Add(clitest.Timeout)); err != nil {
			t.Error(err)
		}
		n, err := manager.Read(message)
		for err == nil && string(message[:n]) == daemon.ServiceExtendTimeout { // after a slow start
			n, err = manager.Read(message)
		}
		if err != nil {
			t.Error(err)
		}
		return string(message[:n])
	}

	stuck, _ := clitest.BrokenPipes(t) // delays the exit of the process
	node := clitest.StartProcess(t, func(cmd *exec.Cmd) {
		cmd.Env, cmd.Stderr = append(cmd.Env, "NOTIFY_SOCKET="+socket), stuck
	}, args...)
	if got := next(); got != "READY=1" {
		t.Errorf("after the start: got %q, want READY=1", got)
	}

	require.NoError(t, node.Process.Signal(syscall.SIGHUP))
	if got := next(); got != "STOPPING=1" {
		t.Errorf("after SIGHUP: got %q, want STOPPING=1", got)
	}

	var again sync.WaitGroup
	defer again.Wait()
	again.Go(func() {
		for node.Process.Signal(syscall.SIGHUP) == nil { // until the process has exited
			time.Sleep(10 * time.Millisecond)
		}
	})
	if err := clitest.SignalAndWait(t, node); err != nil {
		t.Error(err)
	}
}

// TestServeWithNohup checks that a node survives the loss of its terminal if it was started with
// SIGHUP ignored.
func TestServeWithNohup(t *testing.T) {
	t.Parallel()
	addresses, err := freeport.Addresses(1)
	require.NoError(t, err)
	log, in, err := os.Pipe()
	require.NoError(t, err)
	defer log.Close()
	node := clitest.StartProcess(t, func(cmd *exec.Cmd) {
		cmd.Args = slices.Concat([]string{"sh", "-c", `trap "" HUP; exec "$0" "$@"`, cmd.Path}, cmd.Args[1:])
		cmd.Path, cmd.Stderr = "/bin/sh", in
	}, "serve", addresses[0], "--in-memory")
	in.Close()
	for s := bufio.NewScanner(log); s.Scan() && !strings.HasPrefix(s.Text(), "ready"); {
	}
	require.NoError(t, node.Process.Signal(syscall.SIGHUP))
	clitest.On(addresses...).OK(t, "put", "k", "v")
	if err := clitest.SignalAndWait(t, node, syscall.SIGTERM); err != nil {
		t.Error(err)
	}
}

// If the file descriptor limit is too low for all groups, the process reports that immediately.
func TestServeMoreGroupsThanFilesAllow(t *testing.T) {
	t.Parallel()
	machines, err := freeport.Addresses(1)
	require.NoError(t, err)
	var log bytes.Buffer
	cmd := clitest.StartProcess(t, func(cmd *exec.Cmd) {
		cmd.Args = append([]string{"sh", "-c", `ulimit -n 200 && exec "$0" "$@"`, cmd.Path}, cmd.Args[1:]...)
		cmd.Path, cmd.Stderr = "/bin/sh", &log
	}, "serve", machines[0], "--in-memory", "--group", "a,b,c,d")
	if err := clitest.SignalAndWait(t, cmd); err == nil || !strings.Contains(log.String(), "raise its limit (ulimit -n)") {
		t.Errorf("got %v, want a failure with the advice to raise ulimit -n:\n%s", err, log.String())
	}
}
