//go:build unix

package backup

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/skiffdb/skiff/internal/base/descriptors/exhaust"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A restore succeeds only after it has synced the rename. Without file descriptors, that sync is the
// only step that can fail.
func TestFinishSyncsTheRename(t *testing.T) { // not parallel: the limit affects the whole process
	parent := t.TempDir()
	s := &staging{path: filepath.Join(parent, "staging"), target: filepath.Join(parent, "target")}
	require.NoError(t, os.MkdirAll(s.dataDir(), 0o700))
	synctest.Test(t, func(t *testing.T) {
		defer exhaust.Now(t)()
		err := s.finish()
		if failed, ok := errors.AsType[*fs.PathError](err); !ok || failed.Path != parent {
			t.Errorf("got %v, want a failed sync of %s", err, parent)
		}
		_, err = os.Stat(s.target)
		require.NoError(t, err)
	})
}
