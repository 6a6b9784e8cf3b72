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

// If a file appears in the target during a restore, the restore fails, and the file stays.
func TestFinishWithOccupiedTarget(t *testing.T) {
	s := &staging{path: t.TempDir(), target: t.TempDir()}
	require.NoError(t, os.Mkdir(s.dataDir(), 0o700))
	file := filepath.Join(s.target, "important")
	require.NoError(t, os.WriteFile(file, nil, 0o600))
	if err := s.finish(); !errors.Is(err, fs.ErrExist) {
		t.Errorf("got %v, want ErrExist", err)
	}
	_, err := os.Stat(file)
	require.NoError(t, err)
}

// Data that cannot be marked for the check at its first start does not become the target.
func TestPublishWithoutIdentity(t *testing.T) {
	s := &staging{path: t.TempDir(), target: filepath.Join(t.TempDir(), "target")}
	require.NoError(t, os.Mkdir(s.dataDir(), 0o700))
	err := s.publish()
	if _, statErr := os.Stat(s.target); err == nil || statErr == nil {
		t.Errorf("got %v from publish and %v from Stat, want two errors", err, statErr)
	}
}

// The lock on a file that was replaced does not exclude other restores.
func TestReplacedLockFile(t *testing.T) {
	s, err := openStaging(filepath.Join(t.TempDir(), "target"))
	require.NoError(t, err)
	defer func() { require.NoError(t, s.close()) }()
	require.NoError(t, os.Remove(s.lock.Path()))
	require.NoError(t, os.WriteFile(s.lock.Path(), nil, 0o600))
	if s.tryLock() == nil {
		t.Error("the new file counts as the locked file")
	}
}
