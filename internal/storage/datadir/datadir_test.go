package datadir

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
)

const (
	addressA = "/ip4/127.0.0.1/tcp/9490"
	addressB = "/ip4/127.0.0.1/tcp/9491"
)

// holderEnv turns the test binary into a helper process. It opens the directory that the variable
// names, prints the result, and keeps the directory open until its standard input is closed.
const holderEnv = "SKIFF_TEST_HOLD"

func TestMain(m *testing.M) {
	if dir := os.Getenv(holderEnv); dir != "" {
		if _, err := Open(dir, addressB, "bolt"); err != nil {
			fmt.Printf("%T %v\n", err, err)
		} else {
			fmt.Println("open")
		}
		io.Copy(io.Discard, os.Stdin)
		return
	}
	os.Exit(m.Run())
}

// startHolder starts the helper process, and returns it with its first line of output.
func startHolder(t *testing.T, dir string) (*exec.Cmd, string) {
	t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), holderEnv+"="+dir)
	cmd.Stderr = os.Stderr
	stdin, err := cmd.StdinPipe()
	require.NoError(t, err)
	stdout, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		stdin.Close()
		cmd.Wait()
	})
	line, err := bufio.NewReader(stdout).ReadString('\n')
	require.NoError(t, err)
	return cmd, strings.TrimSpace(line)
}

func mustOpen(t *testing.T, path, address string) *Dir {
	t.Helper()
	d, err := Open(path, address, "bolt")
	require.NoError(t, err)
	t.Cleanup(func() { d.Close() })
	return d
}

func mustClose(t *testing.T, d *Dir) {
	t.Helper()
	require.NoError(t, d.Close())
}

func TestIdentitySurvivesReopen(t *testing.T) {
	path := filepath.Join(t.TempDir(), "missing", "parents", "node")
	d := mustOpen(t, path, addressA)
	first := d.Identity()
	if first.Format != format {
		t.Fatalf("the new identity has the format %d, want %d", first.Format, format)
	}
	if first.Address != addressA || first.LogStore != "bolt" {
		t.Fatalf("the new identity has the address %q and the log store %q, want %q and bolt",
			first.Address, first.LogStore, addressA)
	}
	if first.ClusterID != "" {
		t.Fatalf("the new identity has the cluster id %q, want none", first.ClusterID)
	}

	require.NoError(t, d.SetClusterID("00c0ffee"))
	if got, want := d.Path("raft", "stable.db"), filepath.Join(path, "raft", "stable.db"); got != want {
		t.Errorf("Path = %s, want %s", got, want)
	}
	mustClose(t, d)
	mustClose(t, d)

	d = mustOpen(t, path, addressA)
	want := first
	want.ClusterID = "00c0ffee"
	if d.Identity() != want {
		t.Errorf("reopened: identity %+v, want %+v", d.Identity(), want)
	}
	if other := mustOpen(t, t.TempDir(), addressA); other.Identity().Incarnation == first.Incarnation {
		t.Error("two directories have the same incarnation")
	}
}

func TestDirectoryIsPrivate(t *testing.T) {
	path := filepath.Join(t.TempDir(), "node")
	mustOpen(t, path, addressA)
	for name, want := range map[string]fs.FileMode{"": 0o700, lockName: 0o600, identityName: 0o600} {
		info, err := os.Stat(filepath.Join(path, name))
		if err != nil || info.Mode().Perm() != want {
			t.Errorf("%q: %v, %v, want %v", name, info.Mode().Perm(), err, want)
		}
	}
}

func TestRelativePathIsFixedAtOpen(t *testing.T) {
	base := t.TempDir()
	t.Chdir(base)
	d := mustOpen(t, "node", addressA)
	t.Chdir(t.TempDir())
	require.NoError(t, d.SetClusterID("ab"))
	mustClose(t, d)
	if id := mustOpen(t, filepath.Join(base, "node"), addressA).Identity().ClusterID; id != "ab" {
		t.Errorf("cluster id %q, want ab", id)
	}
}

func TestInUseInThisProcess(t *testing.T) {
	path := t.TempDir()
	mustOpen(t, path, addressA)
	wantInUse(t, path, fmt.Sprintf("pid %d, %s", os.Getpid(), addressA))
}

func TestInUseSeenFromAnotherProcess(t *testing.T) {
	path := t.TempDir()
	mustOpen(t, path, addressA)
	_, got := startHolder(t, path)
	want := fmt.Sprintf("*datadir.InUseError data directory %s: in use by pid %d, %s", path, os.Getpid(), addressA)
	if got != want {
		t.Errorf("second process: %s, want %s", got, want)
	}
}

func TestLockOfKilledProcess(t *testing.T) {
	path := t.TempDir()
	holder, line := startHolder(t, path)
	if line != "open" {
		t.Fatalf("got the line %q, want \"open\"", line)
	}
	wantInUse(t, path, fmt.Sprintf("pid %d, %s", holder.Process.Pid, addressB))
	require.NoError(t, holder.Process.Kill())
	holder.Wait() // the lock is released when the process exits
	if _, err := os.Stat(filepath.Join(path, "skiff.json")); err != nil {
		t.Errorf("the killed process's identity is gone: %v", err)
	}
	mustOpen(t, path, addressB)
}

func wantInUse(t *testing.T, path, holder string) {
	t.Helper()
	_, err := Open(path, addressB, "bolt")
	inUse, ok := errors.AsType[*InUseError](err)
	if !ok || inUse.Dir != path || inUse.Holder != holder {
		t.Fatalf("Open: %v, want in use by %s", err, holder)
	}
}

func TestMismatch(t *testing.T) {
	path := t.TempDir()
	mustClose(t, mustOpen(t, path, addressA))
	for _, test := range []struct {
		address, logStore string
		want              MismatchError
	}{
		{addressB, "bolt", MismatchError{path, "address", addressA, addressB}},
		{addressA, "wal", MismatchError{path, "log store", "bolt", "wal"}},
	} {
		_, err := Open(path, test.address, test.logStore)
		if got, ok := errors.AsType[*MismatchError](err); !ok || *got != test.want {
			t.Errorf("Open: %v, want %+v", err, test.want)
		}
	}
	mustOpen(t, path, addressA) // a refused Open holds no lock
}

func TestMismatchOfFormat(t *testing.T) {
	path := t.TempDir()
	raw := `{"format":1,"address":["of","another","shape"]}`
	writeFile(t, filepath.Join(path, identityName), fmt.Sprintf(`{"identity":%s,"crc32c":%q}`, raw, checksum([]byte(raw))))
	_, err := Open(path, addressA, "bolt")
	if got, ok := errors.AsType[*MismatchError](err); !ok || *got != (MismatchError{path, "format", "1", fmt.Sprint(format)}) {
		t.Errorf("Open: %v, want a mismatch of the format", err)
	}
}

func TestSetClusterID(t *testing.T) {
	d := mustOpen(t, t.TempDir(), addressA)
	for _, id := range []string{"", "abc", "no hex"} {
		if err := d.SetClusterID(id); err == nil {
			t.Errorf("SetClusterID(%q) = nil, want an error", id)
		}
	}
	for range 2 {
		require.NoError(t, d.SetClusterID("ab"))
	}
	if _, ok := errors.AsType[*MismatchError](d.SetClusterID("cd")); !ok || d.Identity().ClusterID != "ab" {
		t.Error("another cluster id was accepted")
	}
	mustClose(t, d)
	if err := d.SetClusterID("ef"); !errors.Is(err, fs.ErrClosed) {
		t.Errorf("SetClusterID after Close: %v, want fs.ErrClosed", err)
	}
}

// A failed write changes neither the file nor the result of Identity.
func TestSetClusterIDFails(t *testing.T) {
	path := t.TempDir()
	d := mustOpen(t, path, addressA)
	require.NoError(t, os.Mkdir(filepath.Join(path, identityName+tempSuffix), 0o700))
	if err := d.SetClusterID("ab"); err == nil || d.Identity().ClusterID != "" {
		t.Fatalf("SetClusterID = %v, identity %+v; want an error and no cluster id", err, d.Identity())
	}
	// The failed write cleaned up, so the same call now succeeds.
	require.NoError(t, d.SetClusterID("ab"))
}

func TestCorrupt(t *testing.T) {
	for _, content := range []string{"", "not JSON", "{}", `{"identity":null}`, `{"format":2}`} {
		path := t.TempDir()
		file := filepath.Join(path, identityName)
		writeFile(t, file, content)
		_, err := Open(path, addressA, "bolt")
		if got, ok := errors.AsType[*CorruptError](err); !ok || got.File != file || !strings.Contains(err.Error(), file) {
			t.Errorf("Open with %q: %v, want a CorruptError", content, err)
		}
	}
}

func TestRefusesForeignDirectory(t *testing.T) {
	for _, name := range []string{"CURRENT", "raft", "lost", "." + identityName} {
		path := t.TempDir()
		writeFile(t, filepath.Join(path, lockName), "") // goleveldb directories have a LOCK file too
		writeFile(t, filepath.Join(path, name), "precious")
		_, err := Open(path, addressA, "bolt")
		inside := filepath.Join(path, "skiff")
		if !errors.Is(err, ErrForeign) || !strings.Contains(err.Error(), name) || !strings.Contains(err.Error(), inside) {
			t.Errorf("Open of a directory with %s: %v, want ErrForeign", name, err)
		}
		mustOpen(t, inside, addressA) // as the error suggests
	}
}

// The parent folder of several groups contains their data directories. If the error suggested an
// empty directory, the user would start a node without its data.
func TestRefusesFolderOfGroups(t *testing.T) {
	path := t.TempDir()
	group := filepath.Join(path, "orders")
	mustOpen(t, group, addressA)
	_, err := Open(path, addressA, "bolt")
	if !errors.Is(err, ErrForeign) || !strings.Contains(err.Error(), "such as "+group+"; name one of them") ||
		strings.Contains(err.Error(), "empty") {
		t.Error(err)
	}
}

// The root of a volume counts as an empty directory if it contains only the file system's own
// entries and empty files.
func TestRootOfAVolume(t *testing.T) {
	path := t.TempDir()
	for _, name := range []string{"lost+found/x", ".snapshot/hourly.0/file", ".Trash-1000/files/old", ".DS_Store", ".keep", ".gitkeep"} {
		writeFile(t, filepath.Join(path, name), "")
	}
	if id := mustOpen(t, path, addressA).Identity(); id.Address != addressA {
		t.Errorf("the new identity is %+v, want the address %s", id, addressA)
	}
}

// macOS keeps a file's attributes in ._NAME, in archives and on FAT or SMB volumes.
func TestAppleDoubleFilesAreNoContent(t *testing.T) {
	path := t.TempDir()
	for _, name := range []string{"._.", ".DS_Store", "._.DS_Store"} {
		writeFile(t, filepath.Join(path, name), "attributes")
	}
	mustOpen(t, path, addressA)
}

func TestOpenRefusesInvalidIdentity(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	writeFile(t, file, "")
	for _, test := range []struct{ path, address, logStore string }{
		{file, addressA, "bolt"},
		{filepath.Join(file, "below"), addressA, "bolt"},
		{t.TempDir(), "", "bolt"},
	} {
		if d, err := Open(test.path, test.address, test.logStore); err == nil {
			d.Close()
			t.Errorf("Open(%q, %q, %q) = nil, want an error", test.path, test.address, test.logStore)
		}
	}
}

// Leftovers of an interrupted write are ignored, and do not block later writes.
func TestCrashLeftovers(t *testing.T) {
	path := t.TempDir()
	temp := filepath.Join(path, identityName+tempSuffix)

	writeFile(t, temp, `{"identity":{"form`)
	writeFile(t, filepath.Join(path, lockName), "pid 1, "+addressB)
	d := mustOpen(t, path, addressA)
	if err := d.SetClusterID("ab"); err != nil || d.Identity().Address != addressA {
		t.Fatalf("after a crash in the first start: %+v, %v, want the address %s", d.Identity(), err, addressA)
	}
	mustClose(t, d)

	writeFile(t, temp, "")
	if id := mustOpen(t, path, addressA).Identity().ClusterID; id != "ab" {
		t.Errorf("after a crash in a later write: cluster id %q, want \"ab\"", id)
	}
	if _, err := os.Lstat(temp); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the leftover is still there: %v", err)
	}
}

func TestWriteFileAtomic(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "file")
	writeFile(t, file+tempSuffix, "left by a crash, and longer than what is written next")
	for _, want := range []string{"one", "", "two"} {
		require.NoError(t, WriteFileAtomic(file, []byte(want)))
		if got, err := os.ReadFile(file); err != nil || string(got) != want {
			t.Errorf("read %q, %v, want %q", got, err, want)
		}
	}

	blocked := filepath.Join(dir, "directory")
	writeFile(t, filepath.Join(blocked, "file"), "")
	if err := WriteFileAtomic(blocked, nil); err == nil || !strings.Contains(err.Error(), blocked) {
		t.Errorf("WriteFileAtomic over a directory: %v, want an error that names it", err)
	}
	if entries, err := os.ReadDir(dir); err != nil || len(entries) != 2 {
		t.Errorf("got the entries %v, %v, want 2: the file and the directory", entries, err)
	}
}

// writeFile writes a file, and creates its parent directories.
func writeFile(t *testing.T, path, content string) {
	t.Helper()
	require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
	require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
}

func TestUpdate(t *testing.T) {
	path := t.TempDir()
	d, err := Open(path, addressA, "bolt")
	require.NoError(t, err)
	require.NoError(t, d.Update(func(i *Identity) { i.AdmittedTerm, i.AdmittedIndex = 3, 10 }))
	require.NoError(t, d.Close())
	if err := d.Update(func(i *Identity) { i.Gone = Left }); !errors.Is(err, fs.ErrClosed) {
		t.Errorf("Update after Close: %v, want fs.ErrClosed", err)
	}
	d, err = Open(path, addressA, "bolt")
	require.NoError(t, err)
	defer d.Close()
	if id := d.Identity(); id.AdmittedTerm != 3 || id.AdmittedIndex != 10 {
		t.Errorf("read back as %+v, want AdmittedTerm 3 and AdmittedIndex 10", id)
	}
}

// A directory moves from one address to another. Repeating the move has no effect.
func TestMove(t *testing.T) {
	path := filepath.Join(t.TempDir(), "data")
	if err := Move(path, addressA, addressB); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a directory that does not exist: %v, want fs.ErrNotExist", err)
	}

	d, err := Open(path, addressA, "bolt")
	require.NoError(t, err)
	incarnation := d.Identity().Incarnation
	var inUse *InUseError
	if err := Move(path, addressA, addressB); !errors.As(err, &inUse) {
		t.Errorf("while it is open: %v, want an InUseError", err)
	}
	require.NoError(t, d.Close())

	var mismatch *MismatchError
	if err := Move(path, "/ip4/10.0.0.9/tcp/9490", addressB); !errors.As(err, &mismatch) {
		t.Errorf("from an address that is not its own: %v, want a MismatchError", err)
	}

	for range 2 {
		require.NoError(t, Move(path, addressA, addressB))
	}
	if d, err = Open(path, addressB, "bolt"); err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	if id := d.Identity(); id.MovedFrom != addressA || id.Incarnation != incarnation {
		t.Errorf("moved, it is %+v, want MovedFrom %s and the incarnation %v", id, addressA, incarnation)
	}
}
