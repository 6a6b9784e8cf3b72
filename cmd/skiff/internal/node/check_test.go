package node_test

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cluster"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestCheck(t *testing.T) {
	t.Parallel()
	addresses, err := freeport.Addresses(1)
	require.NoError(t, err)
	dir := filepath.Join(t.TempDir(), "node")
	s := clitest.StartServe(t, addresses[0], "--dir", dir, "--heartbeat-timeout", "100ms")
	s.AwaitReady(t, addresses[0])
	c := clitest.On(addresses[0])
	c.OK(t, "put", "k", "v")
	var sums []cluster.ChecksumRow
	clitest.Unmarshal(t, c.OK(t, "checksum", "-o", "json"), &sums)
	if r := c.Run(t, "check", dir); r.Code != 1 || r.Stdout != "" || !strings.Contains(r.Stderr, "in use") {
		t.Errorf(`a running node: got %+v, want exit code 1, no stdout, and "in use" in stderr`, r)
	}
	s.Stop()
	if code := s.AwaitCode(t); code != 0 {
		t.Fatalf("got exit code %d, want 0", code)
	}

	var report skiff.CheckReport
	clitest.Unmarshal(t, c.OK(t, "check", dir, "-o", "json"), &report)
	if report.Address != addresses[0] || report.Keys != 1 {
		t.Errorf("got address %s and %d keys, want %s and 1", report.Address, report.Keys, addresses[0])
	}
	if report.Sum != sums[0].Sum || report.AppliedIndex != sums[0].Index {
		t.Errorf("got sum %s at index %d, want the node's %s at %d", report.Sum, report.AppliedIndex, sums[0].Sum, sums[0].Index)
	}
	if len(report.Problems) != 0 {
		t.Errorf("got the problems %+v, want none", report.Problems)
	}

	r := c.Run(t, "check", dir)
	if r.Code != 0 || r.Stderr != "" {
		t.Errorf("got %+v, want exit code 0 and no stderr", r)
	}
	if !strings.Contains(r.Stdout, addresses[0]) || !strings.Contains(r.Stdout, report.Sum) {
		t.Errorf("got stdout %q, want %s and %s in it", r.Stdout, addresses[0], report.Sum)
	}

	file := filepath.Join(dir, "state", "CURRENT")
	require.NoError(t, os.WriteFile(file, []byte("state-x"), 0o600))
	r = c.Run(t, "check", dir)
	if r.Code != 1 || !strings.Contains(r.Stdout, addresses[0]) {
		t.Errorf("a damaged directory: got %+v, want exit code 1 and %s in stdout", r, addresses[0])
	}
	if advice := "otherwise keep it, and restore a backup"; !strings.Contains(r.Stderr, file) || !strings.Contains(r.Stderr, advice) {
		t.Errorf("a damaged directory: got stderr %q, want %s and %q in it", r.Stderr, file, advice)
	}

	r = c.Run(t, "check", dir, "-o", "json")
	if r.Code != 1 || r.Stderr != "" {
		t.Errorf("a damaged directory, as JSON: got %+v, want exit code 1 and no stderr", r)
	}
	if err := json.Unmarshal([]byte(r.Stdout), &report); err != nil || len(report.Problems) != 1 || report.Problems[0].File != file {
		t.Errorf("a damaged directory, as JSON: got %s, %v, want 1 problem, in %s", r.Stdout, err, file)
	}
}

func TestCheckCompletesDirectories(t *testing.T) {
	if got := (&clitest.CLI{}).OK(t, "__complete", "check", ""); !strings.Contains(got, ":16") { // ShellCompDirectiveFilterDirs
		t.Errorf("got the completion %q, want the directive :16 (only directories)", got)
	}
}

// A restore loses writes, so it is not the first advice for a file that may be intact.
func TestCheckAdvisesARetryAfterADiskError(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		cause     error
		wantRetry bool
	}{
		{cause: syscall.EIO, wantRetry: true},
		{cause: syscall.EBADMSG, wantRetry: true},
		{cause: syscall.ESTALE, wantRetry: true},
		{cause: syscall.ENOLCK, wantRetry: true},
		{cause: syscall.ENOSPC, wantRetry: true},
		{cause: syscall.EDQUOT, wantRetry: true},
		{cause: syscall.EACCES, wantRetry: true},
		{cause: errors.New("checksum mismatch"), wantRetry: false},
	} {
		for _, inState := range []bool{false, true} {
			got := skiff.Problem{File: "f", Text: c.cause.Error(), InState: inState}.String()
			if strings.Contains(got, "check the disk and run the check again") != c.wantRetry {
				t.Errorf("got %q; want the advice to retry: %t", got, c.wantRetry)
			}
		}
	}
}
