package node_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// stoppedNode returns the address and data directory of one of three members. The directory
// contains one key. The other members are lost.
func stoppedNode(t *testing.T) (address, dir string) {
	t.Helper()
	addresses, err := freeport.Addresses(3)
	require.NoError(t, err)
	dir = filepath.Join(t.TempDir(), "node")

	var nodes []*skiff.Node
	for i, a := range addresses {
		o := skiff.Options{InMemory: i > 0, Peers: append(append([]string{}, addresses[:i]...), addresses[i+1:]...)}
		if i == 0 {
			o.Dir = dir
		}
		nodes = append(nodes, clitest.StartNode(t, a, o))
	}

	require.NoError(t, nodes[0].WaitReady(clitest.Bounded(t)))
	require.NoError(t, nodes[0].DB().Put([]byte("k"), []byte("v"), nil))
	if err := nodes[0].ReadConsensus(clitest.Bounded(t)); err != nil { // this node may not have applied the key yet
		t.Fatal(err)
	}

	if r := clitest.On(addresses[0]).With("yes\n").Run(t, "recover", dir, "--as-single"); r.Code != 1 ||
		r.Stdout != "" || !strings.Contains(r.Stderr, "in use") {
		t.Errorf(`a running node: got %+v, want exit code 1, no stdout, and "in use" in stderr`, r)
	}

	for _, n := range nodes {
		require.NoError(t, n.Stop(clitest.Bounded(t)))
	}
	return addresses[0], dir
}

func TestRecover(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	address, dir := stoppedNode(t)
	c := clitest.On(address)

	// Without a confirmation nothing is changed.
	if r := c.With("yes\n").Run(t, "recover", dir); r.Code != 2 || r.Stdout != "" || !strings.Contains(r.Stderr, "--as-single") {
		t.Errorf("without --as-single: got %+v, want exit code 2, no stdout, and the flag in stderr", r)
	}
	for answer, code := range map[string]int{"": 2, "no\n": 1, "y": 1, "\n": 1} {
		r := c.With(answer).Run(t, "recover", dir, "--as-single")
		if r.Code != code || r.Stdout != "" {
			t.Errorf("answer %q: got %+v, want exit code %d and no stdout", answer, r, code)
		}
		for _, want := range []string{"nothing was changed", "LOST", "COPY"} {
			if !strings.Contains(r.Stderr, want) {
				t.Errorf("answer %q: got stderr %q, want %q in it", answer, r.Stderr, want)
			}
		}
	}
	var before, after skiff.CheckReport
	clitest.Unmarshal(t, c.OK(t, "check", dir, "-o", "json"), &before)

	var report skiff.RecoverReport
	r := c.Run(t, "recover", dir, "--as-single", "--yes", "-o", "json")
	clitest.Unmarshal(t, r.Stdout, &report)
	if r.Code != 0 || !strings.Contains(r.Stderr, "Move the data directories") || !strings.Contains(r.Stderr, "--join "+address) {
		t.Errorf("got %+v, want exit code 0 and the advice to move the other members' directories and --join %s", r, address)
	}
	if report.Address != address || report.OldClusterID != before.ClusterID {
		t.Errorf("got address %s and old cluster %s, want %s and %s", report.Address, report.OldClusterID, address, before.ClusterID)
	}
	if len(report.OldMembers) != 3 {
		t.Errorf("got the old members %v, want 3", report.OldMembers)
	}
	if report.LastIndex != before.LogLast && report.LastIndex != before.SnapshotIndex {
		t.Errorf("got last index %d, want the log's %d or the snapshot's %d", report.LastIndex, before.LogLast, before.SnapshotIndex)
	}

	clitest.Unmarshal(t, c.OK(t, "check", dir, "-o", "json"), &after)
	if after.ClusterID != report.ClusterID || after.Keys != 1 {
		t.Errorf("after recovery: got cluster %s with %d keys, want %s with 1", after.ClusterID, after.Keys, report.ClusterID)
	}
	if after.AppliedIndex <= before.AppliedIndex {
		t.Errorf("after recovery: got applied index %d, want more than %d", after.AppliedIndex, before.AppliedIndex)
	}
	if after.Term <= before.Term {
		t.Errorf("after recovery: got term %d, want more than %d", after.Term, before.Term)
	}

	r = c.With("yes\n").Run(t, "recover", dir, "--as-single")
	if r.Code != 0 || !strings.Contains(r.Stderr, "LOST") {
		t.Errorf(`second recovery: got %+v, want exit code 0 and "LOST" in stderr`, r)
	}
	if !strings.Contains(r.Stdout, address) || !strings.Contains(r.Stdout, report.ClusterID) {
		t.Errorf("second recovery: got stdout %q, want %s and %s in it", r.Stdout, address, report.ClusterID)
	}

	s := clitest.StartServe(t, address, "--dir", dir, "--heartbeat-timeout", "100ms")
	s.AwaitReady(t, address)
	if got := c.OK(t, "get", "k"); got != "v" {
		t.Errorf(`get after recovery: got %q, want "v"`, got)
	}
	s.Stop()
	if code := s.AwaitCode(t); code != 0 {
		t.Errorf("got exit code %d, want 0", code)
	}
}

// After "sudo skiff recover" and "sudo skiff restore", the service can open its files.
func TestRepairByRootKeepsOwner(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	if os.Geteuid() != 0 || runtime.GOOS == "windows" {
		t.Skip("only root can give files away")
	}

	const service = 12345
	_, dir := stoppedNode(t)
	err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error { return os.Chown(path, service, service) })
	require.NoError(t, err)

	c := clitest.Single(t)
	backup := filepath.Join(t.TempDir(), "backup")
	c.OK(t, "backup", backup)
	restored := filepath.Join(t.TempDir(), "restored")
	require.NoError(t, errors.Join(os.Mkdir(restored, 0o700), os.Chown(restored, service, service)))

	c.OK(t, "recover", dir, "--as-single", "--yes")
	c.OK(t, "restore", backup, "127.0.0.1:9490", "--dir", restored)

	for _, dir := range []string{dir, restored} {
		files := 0
		err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			info, err := e.Info()
			files++
			if err == nil && !strings.Contains(fmt.Sprintf("%+v", info.Sys()), "Uid:12345") {
				t.Errorf("%s: got %+v, want Uid:%d", path, info.Sys(), service)
			}
			return err
		})
		if err != nil || files < 5 {
			t.Errorf("%s: got %d files, %v, want at least 5", dir, files, err)
		}
	}
}

func TestRecoverErrorsInJSON(t *testing.T) {
	r := (&clitest.CLI{}).Run(t, "recover", t.TempDir(), "--as-single", "--yes", "-o", "json")
	var got struct{ Kind string }
	if err := json.Unmarshal([]byte(r.Stderr), &got); err != nil || got.Kind != "usage" || r.Code != 2 {
		t.Errorf("got %+v, %v, want exit code 2 and a JSON error of kind usage", r, err)
	}
}
