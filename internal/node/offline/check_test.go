package offline

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A file that the user may not read is not damaged, and needs no backup.
func TestPermissionDeniedIsNoDamage(t *testing.T) {
	if os.Geteuid() <= 0 {
		t.Skip("root and Windows ignore a file's mode")
	}

	for _, pattern := range []string{"raft/log.db", "raft/stable.db", "state/CURRENT", "state/*/MANIFEST-*", "state/*/*.log"} {
		dir := newDir(t)
		files, err := filepath.Glob(filepath.Join(dir, pattern))
		require.NoError(t, err)
		require.NoError(t, os.Chmod(files[0], 0))

		if r, err := Check(t.Context(), dir); !errors.Is(err, fs.ErrPermission) || len(r.Problems) > 0 {
			t.Errorf("%s: Check returns %v and %v, want only fs.ErrPermission", pattern, r.Problems, err)
		}
		if err := refuseDamaged(t.Context(), dir); !errors.Is(err, fs.ErrPermission) || errors.Is(err, errs.ErrCorrupt) {
			t.Errorf("%s: got %v, want only fs.ErrPermission", pattern, err)
		}
	}
}
