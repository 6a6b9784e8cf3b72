//go:build unix

package node_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/backup"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
)

// A backup is complete, can be loaded, and can be restored as a new cluster.
func TestBackupCommands(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	node := clitest.StartNodes(t, 1)[0]
	c := clitest.On(node.Address())
	c.OK(t, "put", "k", "v")
	c.OK(t, "put", "l", "w")
	want := c.OK(t, "get", "--versions", "k")
	require.NoError(t, link.SetPartner(t.Context(), node.DB(), link.Partner{Name: "paris", Nodes: []string{"10.1.0.1:9490"}}))
	dir := t.TempDir()
	file, restored := filepath.Join(dir, "cluster.skiff"), filepath.Join(dir, "a b")
	var made, verified skiff.BackupReport
	decode(t, c.OK(t, "backup", file, "-o", "json"), &made)
	decode(t, c.OK(t, "backup", "--verify", file, "-o", "json"), &verified)
	if made != verified || made.Keys != 2 || made.ClusterID != node.Stats().ClusterID {
		t.Errorf("made %+v, verified %+v, want equal reports of 2 keys in cluster %s", made, verified, node.Stats().ClusterID)
	}

	c.OK(t, "put", "k", "changed")
	c.OK(t, "del", "l")
	require.NoError(t, node.DB().Owners().Put([]byte("k"), []byte("a mirror"), nil))
	if r := c.Run(t, "load", file); r.Code != 0 || !strings.Contains(r.Stderr, "skipped 1 keys") {
		t.Errorf(`load: got %+v, want exit code 0 and "skipped 1 keys" in stderr`, r)
	}
	if got := c.OK(t, "scan"); got != "k\tchanged\nl\tw\n" {
		t.Errorf(`after load: got %q, want "k\tchanged\nl\tw\n"`, got)
	}
	fresh := clitest.Single(t)
	if r := fresh.Run(t, "load", file); r.Code != 2 || !strings.Contains(r.Stderr, "skiff restore") {
		t.Errorf(`a new cluster loads old versions: got %+v, want exit code 2 and "skiff restore" in stderr`, r)
	}

	addresses, err := freeport.Addresses(1)
	require.NoError(t, err)
	r := clitest.On().Run(t, "restore", file, addresses[0], "--dir", restored, "-o", "json")
	var report backup.RestoreReport
	decode(t, r.Stdout, &report)
	for _, text := range []string{
		"skiff serve " + addresses[0] + " --dir '" + restored + "'", "--join " + addresses[0], "'skiff link resume': paris",
	} {
		if !strings.Contains(r.Stderr, text) {
			t.Errorf("%q is not in %q", text, r.Stderr)
		}
	}
	if report.Version != made.Version || report.Dir != restored {
		t.Errorf("restore: got %+v, want version %v and directory %s", report, made.Version, restored)
	}
	clitest.StartNode(t, report.Address, skiff.Options{Dir: restored})
	if got := clitest.On(report.Address).OK(t, "get", "--versions", "k"); got != want {
		t.Errorf("restored %q, want %q", got, want)
	}
}

func decode(t *testing.T, text string, v any) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), v); err != nil {
		t.Fatalf("%v: %q", err, text)
	}
}

// Files that are not complete backups are rejected before anything is written.
func TestInvalidBackupFiles(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	c.OK(t, "put", "k", "v")
	dir := t.TempDir()
	file := filepath.Join(dir, "cluster.skiff")
	c.OK(t, "backup", file)
	whole, err := os.ReadFile(file)
	require.NoError(t, err)
	c.OK(t, "del", "k")

	for name, test := range map[string]struct{ text, want string }{
		"cut off":        {string(whole[:len(whole)-1]), "cut off"},
		"changed":        {string(bytes.Replace(whole, []byte{'v'}, []byte{'w'}, 1)), "damaged"},
		"nothing":        {"", "empty"},
		"a later format": {strings.Replace(string(whole), `"format":1`, `"format":2`, 1), "too old"},
	} {
		clitest.Write(t, file, test.text)
		for _, args := range [][]string{
			{"load", file}, {"backup", "--verify", file}, {"restore", file, "127.0.0.1:9490", "--dir", filepath.Join(dir, "new")},
		} {
			if r := c.Run(t, args...); r.Code == 0 || !strings.Contains(r.Stderr, test.want) {
				t.Errorf("%s, %s: %+v, want %q", name, args[0], r, test.want)
			}
		}
	}

	if got := c.OK(t, "scan"); got != "" {
		t.Errorf("got %q after loading invalid files, want no keys", got)
	}
	wantFiles(t, dir, "cluster.skiff")
}

func wantFiles(t *testing.T, dir string, names ...string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	var got []string
	for _, e := range entries {
		got = append(got, e.Name())
	}
	if err != nil || strings.Join(got, " ") != strings.Join(names, " ") {
		t.Errorf("%s has %q, %v, want %q", dir, got, err, names)
	}
}

// After kill -9, the old backup is intact, and the restore directory does not exist. The next run
// needs no manual cleanup.
func TestKilledBackupAndRestore(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	node := clitest.StartNodes(t, 1)[0]
	c := clitest.On(node.Address())
	dir := t.TempDir()
	file, restored := filepath.Join(dir, "cluster.skiff"), filepath.Join(dir, "restored")

	c.OK(t, "put", "k", "old")
	c.OK(t, "backup", file)
	old, err := os.ReadFile(file)
	require.NoError(t, err)
	for i := range 3 {
		c.With(strings.Repeat(fmt.Sprint(i), 1<<20)).OK(t, "put", fmt.Sprint("large", i), "-")
	}

	slow := clitest.StartProcess(t, func(*exec.Cmd) {}, "backup", file, "--rate", "1000", "-n", node.Address())
	await(t, func() bool { left, _ := filepath.Glob(file + ".*.tmp"); return len(left) > 0 && size(left[0]) > 0 })
	_ = clitest.SignalAndWait(t, slow, syscall.SIGKILL)

	if now, err := os.ReadFile(file); err != nil || !bytes.Equal(now, old) {
		t.Errorf("the old backup has changed: %v", err)
	}
	left, err := filepath.Glob(file + ".*.tmp")
	if err != nil || len(left) != 1 {
		t.Fatalf("got the temporary files %q, %v, want 1", left, err)
	}

	yesterday := time.Now().Add(-24 * time.Hour)
	clitest.Write(t, file+".mine.tmp", "of the user")
	require.NoError(t, errors.Join(os.Chtimes(left[0], yesterday, yesterday), os.Chtimes(file+".mine.tmp", yesterday, yesterday)))
	c.OK(t, "backup", file)
	wantFiles(t, dir, "cluster.skiff", "cluster.skiff.mine.tmp")

	whole, err := os.ReadFile(file)
	require.NoError(t, err)
	in, out, err := os.Pipe()
	require.NoError(t, err)
	half := clitest.StartProcess(t, func(cmd *exec.Cmd) { cmd.Stdin = in }, "restore", "-", "127.0.0.1:9490", "--dir", restored)
	if _, err := out.Write(whole[:len(whole)/2]); err != nil {
		t.Fatal(err)
	}

	await(t, func() bool {
		_, err := os.Stat(filepath.Join(restored+".restoring", "data", "state"))
		return err == nil
	})
	if r := c.Run(t, "restore", file, "127.0.0.1:9490", "--dir", restored); r.Code == 0 || !strings.Contains(r.Stderr, "in use") {
		t.Errorf(`two restores into one directory: got %+v, want a failure and "in use" in stderr`, r)
	}

	_ = clitest.SignalAndWait(t, half, syscall.SIGKILL)
	_, _ = in.Close(), out.Close()
	if _, err := os.Stat(restored); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("stat %s after a killed restore: got %v, want %v", restored, err, fs.ErrNotExist)
	}

	c.OK(t, "restore", file, "127.0.0.1:9490", "--dir", restored)
	if report, err := skiff.Check(t.Context(), restored); err != nil || len(report.Problems) > 0 || report.Keys != 4 {
		t.Errorf("restored directory: got %+v, %v, want no problems and 4 keys (k and 3 large ones)", report, err)
	}
}

// await waits until done returns true.
func await(t *testing.T, done func() bool) {
	t.Helper()
	for begin := time.Now(); !done(); {
		if time.Since(begin) > clitest.Timeout {
			t.Fatal("nothing happens")
		}
	}
}

func size(file string) int64 {
	info, err := os.Stat(file)
	if err != nil {
		return 0
	}
	return info.Size()
}

// A script runs 'skiff backup "$FILE"', and FILE is not set.
func TestOutputWithAnEmptyName(t *testing.T) {
	t.Chdir(t.TempDir())
	c := clitest.Single(t)

	for _, command := range []string{"backup", "dump"} {
		if r := c.Run(t, command, ""); r.Code != 2 || !strings.Contains(r.Stderr, "is empty") {
			t.Errorf("%s: got %+v, want exit code 2 and an error that the name is empty", command, r)
		}
	}
	if files, err := os.ReadDir("."); err != nil || len(files) > 0 {
		t.Errorf("the working directory has %v, %v; want no file", files, err)
	}
}
