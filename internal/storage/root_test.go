//go:build unix

package storage

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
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

// failedSyncOfCurrent fails SetMeta at its last step: CURRENT is replaced, but not synced.
type failedSyncOfCurrent struct{ Files }

func (f failedSyncOfCurrent) SetMeta(fd storage.FileDesc) error {
	return errors.Join(f.Files.SetMeta(fd), syscall.EIO)
}

func TestStoreOpensAfterAFailedSyncOfCurrent(t *testing.T) {
	root, err := NewDirRoot(t.TempDir())
	require.NoError(t, err)
	store, err := Open(root, "state-a", nil)
	require.NoError(t, err)
	require.NoError(t, store.db.Put([]byte("k"), []byte("v"), nil))
	require.NoError(t, store.Close())

	files, err := root.Open("state-a")
	require.NoError(t, err)
	if _, err := openFiles(failedSyncOfCurrent{files}, root.Path("state-a"), nil); err == nil {
		t.Fatal("the store opens although SetMeta has failed")
	}
	require.NoError(t, files.Close())

	store, err = Open(root, "state-a", nil)
	require.NoError(t, err)
	defer store.Close()
	if value, err := store.db.Get([]byte("k"), nil); string(value) != "v" {
		t.Errorf("got %q, %v; want the value from before the failure", value, err)
	}
}

// A stored CURRENT can name a manifest that was removed after a failed sync.
func TestAdviceForARemovedManifest(t *testing.T) {
	root, err := NewDirRoot(t.TempDir())
	require.NoError(t, err)
	store, err := Open(root, "state-a", nil)
	require.NoError(t, err)
	require.NoError(t, store.Close())

	current := filepath.Join(root.Path("state-a"), CurrentFile)
	require.NoError(t, os.Rename(current, current+".bak"))
	require.NoError(t, os.WriteFile(current, []byte("MANIFEST-000004\n"), 0o600))
	if _, err := Open(root, "state-a", nil); err == nil || !strings.Contains(err.Error(), "CURRENT.bak") {
		t.Errorf("got %v, want advice to use CURRENT.bak", err)
	}

	require.NoError(t, os.Remove(current+".bak"))
	if _, err := Open(root, "state-a", nil); err == nil || strings.Contains(err.Error(), "CURRENT.bak") {
		t.Errorf("without CURRENT.bak: got %v, want an error without that advice", err)
	}
}

// A full disk or a crash leaves this behind before goleveldb has renamed CURRENT.0 to CURRENT.
func TestStoreOpensAfterAnIncompleteFirstCurrent(t *testing.T) {
	root, err := NewDirRoot(t.TempDir())
	require.NoError(t, err)
	require.NoError(t, os.Mkdir(root.Path("state-a"), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(root.Path("state-a"), "CURRENT.0"), nil, 0o600))

	store, err := Open(root, "state-a", nil)
	require.NoError(t, err)
	require.NoError(t, store.Close())
}
