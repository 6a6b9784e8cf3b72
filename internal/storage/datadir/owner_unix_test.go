//go:build unix

package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// Files that root creates in a service's directory are handed over to the service's user.
func TestRootKeepsOwner(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can give files away")
	}

	const service = 12345
	home := t.TempDir()
	outside := filepath.Join(home, "outside")
	for _, name := range []string{"service", "outside"} {
		require.NoError(t, os.Mkdir(filepath.Join(home, name), 0o755))
	}
	require.NoError(t, os.Chown(filepath.Join(home, "service"), service, service))

	dir := filepath.Join(home, "service", "nodes", "n0") // neither nodes nor n0 exists yet
	d, err := Open(dir, addressA, "wal")
	require.NoError(t, err)
	require.NoError(t, os.MkdirAll(d.Path("state", "1"), 0o700))
	require.NoError(t, WriteFileAtomic(d.Path("state", "1", "CURRENT"), nil))
	require.NoError(t, os.Symlink(outside, d.Path("link")))
	require.NoError(t, errors.Join(os.Mkdir(d.Path("lost+found"), 0o700), os.WriteFile(d.Path(".DS_Store"), nil, 0o600)))
	require.NoError(t, d.Close())

	files := 0
	err = filepath.WalkDir(home, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		files++
		info, err := e.Info()
		if err != nil {
			return err
		}

		want := uint32(service)
		if path == home || path == outside || isFileSystemEntry(e.Name()) {
			want = 0
		}
		if owner(info).Uid != want || owner(info).Gid != want {
			t.Errorf("%s belongs to %d:%d, want %d", path, owner(info).Uid, owner(info).Gid, want)
		}
		return nil
	})
	if err != nil || files < 12 {
		t.Errorf("the walk found %d files, %v, want at least 12", files, err)
	}
}
