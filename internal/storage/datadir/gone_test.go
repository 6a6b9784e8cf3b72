package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestUpdateLeavesBareMountPointEmpty(t *testing.T) {
	path := filepath.Join(t.TempDir(), "data")
	d, err := Open(path, "/ip4/127.0.0.1/tcp/1", "")
	require.NoError(t, err)
	defer d.Close()
	require.NoError(t, errors.Join(
		os.Mkdir(d.Path(raftName), 0o700),
		d.CheckPresent(),
		os.Rename(path, path+".away"),
		os.Mkdir(path, 0o700),
	))
	if err := d.Update(func(i *Identity) { i.Start++ }); !errors.Is(err, ErrGone) {
		t.Errorf("got %v, want ErrGone", err)
	}
	require.NoError(t, os.Remove(path)) // fails unless it is empty
}

// A symbolic link to itself stands for any file whose stat fails.
func TestFailedStatIsNotAbsence(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, raftName)
	require.NoError(t, os.Symlink(raftName, path))
	if err := MakeDir(path); !errors.Is(err, syscall.ELOOP) {
		t.Errorf("MakeDir: got %v, want the error of stat", err)
	}
	require.NoError(t, CheckRaftPresent(dir))
}
