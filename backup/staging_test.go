package backup_test

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/backup"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

// A restore never destroys existing content at the target path.
func TestTargets(t *testing.T) {
	bubble(t, func(t *testing.T) {
		file, _ := take(t, skifftest.New(t, 1).Client())
		for name, test := range map[string]struct {
			make func(dir string) error
			ok   bool
		}{
			"missing":            {func(string) error { return nil }, true},
			"its parent, too":    {func(dir string) error { return os.Remove(filepath.Dir(dir)) }, true},
			"empty":              {func(dir string) error { return os.Mkdir(dir, 0o700) }, true},
			"a link to an empty": {func(dir string) error { return os.Symlink(t.TempDir(), dir) }, true},
			"a link to nothing":  {func(dir string) error { return os.Symlink("nothing", dir) }, false},
			"a file": {func(dir string) error {
				return os.WriteFile(dir, []byte("important"), 0o600)
			}, false},
			"another data directory": {func(dir string) error {
				return errors.Join(
					os.Mkdir(dir, 0o700),
					os.WriteFile(filepath.Join(dir, "skiff.json"), []byte("important"), 0o600),
				)
			}, false},
		} {
			dir := filepath.Join(t.TempDir(), "parent", "target")
			require.NoError(t, os.Mkdir(filepath.Dir(dir), 0o700))
			require.NoError(t, test.make(dir))
			before, _ := os.Lstat(dir)

			_, err := backup.Restore(t.Context(), bytes.NewReader(file), restoredAddress, dir)
			if test.ok && err != nil || !test.ok && !errors.Is(err, fs.ErrExist) {
				t.Errorf("%s: got %v, want success for a usable directory, otherwise ErrExist", name, err)
			}
			if after, err := os.Lstat(dir); !test.ok && (err != nil || !os.SameFile(before, after)) {
				t.Errorf("%s: the refused restore removed or replaced the path: %v", name, err)
			}

			if test.ok {
				report, err := skiff.Check(t.Context(), dir)
				if err != nil || len(report.Problems) > 0 {
					t.Errorf("%s: got %+v, %v, want no problems", name, report, err)
				}
			}
			if left, err := filepath.Glob(filepath.Join(filepath.Dir(dir), "*.restoring")); err != nil ||
				len(left) > 0 {
				t.Errorf("%s: got staging directories %q, %v, want none", name, left, err)
			}
		}
	})
}
