//go:build unix

package data_test

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// TestHangupDuringDump checks that an interrupted dump leaves nothing behind.
func TestHangupDuringDump(t *testing.T) {
	t.Parallel()
	addresses, err := freeport.Addresses(2)
	require.NoError(t, err)
	clitest.StartNode(t, addresses[0], skiff.Options{InMemory: true, Peers: addresses}) // waits for its missing peer, so the dump blocks

	dir := t.TempDir()
	var log bytes.Buffer
	dump := clitest.StartProcess(t, func(cmd *exec.Cmd) { cmd.Stderr = &log },
		"dump", filepath.Join(dir, "dump"), "--node", addresses[0], "--timeout", "1m")
	for {
		if begun, err := os.ReadDir(dir); err != nil {
			t.Fatal(err)
		} else if len(begun) > 0 {
			break
		}
		time.Sleep(time.Millisecond)
	}

	if err := clitest.SignalAndWait(t, dump, syscall.SIGHUP); err == nil || !strings.Contains(log.String(), "hangup") {
		t.Errorf("the dump exits with %v and prints %q, want a failure with 'hangup'", err, &log)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("the directory has %v, %v; want no files", left, err)
	}
}

// TestScanWithoutReader checks that a command whose output pipe is closed dies by SIGPIPE, like
// other Unix tools.
func TestScanWithoutReader(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	c := clitest.Single(t)
	c.OK(t, "put", "k", "v")
	_, closed := clitest.BrokenPipes(t)
	for _, args := range [][]string{{"scan"}, {"dump"}, {"watch", "--with-state"}} {
		cmd := clitest.StartProcess(t, func(cmd *exec.Cmd) { cmd.Stdout = closed }, append(args, "--node", c.Getenv["SKIFF_NODES"])...)
		exit, ok := errors.AsType[*exec.ExitError](clitest.SignalAndWait(t, cmd))
		if !ok || exit.Sys().(syscall.WaitStatus).Signal() != syscall.SIGPIPE {
			t.Errorf("%s exits with %v, want SIGPIPE", args, exit)
		}
	}
}
