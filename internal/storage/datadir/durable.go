package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/skiffdb/skiff/internal/base/descriptors"
	"github.com/skiffdb/skiff/internal/base/fsync"
)

const tempSuffix = ".tmp"

// WriteFileAtomic replaces the content of a file. After a crash or a power loss, the file contains
// either the old or the new content. Once WriteFileAtomic has returned nil, the new content is
// durable. A path must have only one writer at a time. A crash can leave path+".tmp", which the
// next call overwrites.
func WriteFileAtomic(path string, data []byte) error {
	temp := path + tempSuffix
	err := writeSynced(temp, data)
	if err == nil {
		err = os.Rename(temp, path)
	}
	if err != nil {
		_ = os.Remove(temp)
		return fmt.Errorf("write %s: %w", path, err)
	}
	if err := SyncDir(filepath.Dir(path)); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return nil
}

func writeSynced(path string, data []byte) error {
	f, err := descriptors.Await(func() (*os.File, error) {
		return os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	})
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	if err == nil {
		err = fsync.File(f)
	}
	return errors.Join(err, f.Close())
}

// MakeDir durably creates a directory and its missing parents. path must be absolute. MakeDir syncs
// each new directory's parent before it creates the next level. So if an earlier call crashed, only
// the entry of the deepest existing directory can be unsynced, and MakeDir syncs that entry too.
func MakeDir(path string) error {
	parent := filepath.Dir(path)
	switch exists, err := isDir(path); {
	case err != nil:
		return err
	case exists:
		return syncIfWritable(parent)
	case parent == path:
		return fmt.Errorf("%s: %w", path, fs.ErrNotExist)
	}
	if err := MakeDir(parent); err != nil {
		return err
	}
	if err := os.Mkdir(path, 0o700); err == nil {
		InheritOwner(path)
	} else if exists, statErr := isDir(path); !exists { // otherwise another process created it first
		return cmp.Or(statErr, err)
	}
	return SyncDir(parent)
}

// isDir reports whether a directory is at path. It returns an error if that is unknown, as on an
// XFS that has shut down.
func isDir(path string) (bool, error) {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil && info.IsDir(), err
}

// syncIfWritable is SyncDir, but ignores a directory in which this process cannot have created
// anything: it lacks the permission, or the file system is read-only. On squashfs and erofs, fsync
// fails with EINVAL.
func syncIfWritable(path string) error {
	err := SyncDir(path)
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EINVAL) || errors.Is(err, syscall.EROFS) {
		return nil
	}
	return err
}

// SyncDir makes created, renamed and removed names in a directory durable.
func SyncDir(path string) error {
	f, err := descriptors.Await(func() (*os.File, error) { return openForSync(path) })
	if err != nil {
		return err
	}
	return errors.Join(fsync.File(f), f.Close())
}
