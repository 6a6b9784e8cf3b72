//go:build unix

package backup_test

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/backup"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

// After a failed restore, an empty target still exists with its permissions. A service that runs as
// another user may need it.
func TestFailedRestoreKeepsTarget(t *testing.T) {
	bubble(t, func(t *testing.T) {
		file, _ := take(t, skifftest.New(t, 1).Client())
		dir := filepath.Join(t.TempDir(), "target")
		require.NoError(t, os.Mkdir(dir, 0o700))
		require.NoError(t, os.Chmod(dir, 0o751))
		if os.Geteuid() == 0 {
			require.NoError(t, os.Chown(dir, 1234, 1234))
		}
		before, err := os.Stat(dir)
		require.NoError(t, err)

		if _, err := backup.Restore(t.Context(), bytes.NewReader(file[:len(file)-1]),
			restoredAddress, dir); !errors.Is(err, skiff.ErrCorrupt) {
			t.Errorf("half a backup: got %v, want ErrCorrupt", err)
		}

		after, err := os.Stat(dir)
		if err != nil || after.Mode() != before.Mode() || owner(after) != owner(before) {
			t.Errorf("the directory was %v, and is %v, %v, want the same mode and owner", before, after, err)
		}
	})
}

func owner(file fs.FileInfo) uint32 { return file.Sys().(*syscall.Stat_t).Uid }
