//go:build unix

package storage

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// The sync of a manifest includes its directory. With -race, the test also fails if that error
// races with goleveldb's log.
func TestManifestSyncWithoutDirectory(t *testing.T) {
	path := filepath.Join(t.TempDir(), "store")
	files, err := openDirFiles(path)
	require.NoError(t, err)
	defer files.Close()
	manifest, err := files.Create(storage.FileDesc{Type: storage.TypeManifest, Num: 1})
	require.NoError(t, err)
	defer manifest.Close()
	require.NoError(t, manifest.Sync())

	require.NoError(t, os.Rename(path, path+".moved"))
	var logging sync.WaitGroup
	defer logging.Wait()
	logging.Go(func() { files.Log("a compaction has begun") })
	if err := manifest.Sync(); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("got %v, want the error of the missing directory", err)
	}
}
