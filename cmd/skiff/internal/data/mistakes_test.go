package data_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestDelDryRun(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	c.OK(t, "txn", "put a/1 v", "put a/2 v", "put b v")
	if r := c.Run(t, "del", "--prefix", "a/", "--dry-run"); r.Stdout != "a/1\na/2\n" || r.Stderr != "would delete 2 keys\n" {
		t.Errorf("got %+v, want two keys", r)
	}
	if r := c.Run(t, "del", "b", "--dry-run"); r.Code != 2 {
		t.Errorf("with a key: got %+v, want exit code 2", r)
	}
	if got := c.OK(t, "scan", "--count"); got != "3\n" {
		t.Errorf("%s keys are left, want 3", got)
	}
}

func TestDumpKeepsABackup(t *testing.T) {
	t.Parallel()
	c, file := clitest.Single(t), filepath.Join(t.TempDir(), "cluster.skiff")
	for range 2 {
		c.OK(t, "backup", file)
		if r := c.Run(t, "dump", file); r.Code != 0 || !strings.Contains(r.Stderr, "is now "+file+".kept-") {
			t.Errorf("got %+v, want a warning", r)
		}
	}
	c.OK(t, "dump", file) // replaces a dump
	kept, _ := filepath.Glob(file + ".*")
	if len(kept) != 2 {
		t.Fatalf("got %q, want both backups", kept)
	}
	c.OK(t, "backup", "--verify", kept[0])
}

// A backup that root has made is readable only by root.
func TestDumpKeepsAnUnreadableFile(t *testing.T) {
	if os.Geteuid() <= 0 {
		t.Skip("root and Windows ignore a file's mode")
	}
	t.Parallel()
	c, file := clitest.Single(t), filepath.Join(t.TempDir(), "cluster.skiff")
	c.OK(t, "backup", file)
	require.NoError(t, os.Chmod(file, 0))

	c.OK(t, "dump", file)
	if kept, _ := filepath.Glob(file + ".kept-*"); len(kept) != 1 {
		t.Errorf("got %q, want the backup", kept)
	}
}
