package walfile

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/hashicorp/raft-wal/types"

	"github.com/skiffdb/skiff/internal/base/descriptors"
	"github.com/skiffdb/skiff/internal/base/fsync"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// osFiles implements types.VFS. If no file descriptor is free, it waits for one.
type osFiles struct{}

// ListDir implements types.VFS. It omits hidden files. macOS adds an AppleDouble file ._NAME.wal in
// archives and on some volumes, which raft-wal v0.4.2 reports as corruption (segment/filer.go).
func (osFiles) ListDir(dir string) (names []string, _ error) {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), ".") {
			names = append(names, e.Name())
		}
	}
	return names, err
}

// Create implements types.VFS. It preallocates the file, so that later syncs do not have to update
// the file size.
func (osFiles) Create(dir, name string, size uint64) (types.WritableFile, error) {
	if size > math.MaxInt32 {
		return nil, fmt.Errorf("a segment of %d bytes is too large", size)
	}
	f, err := openFile(filepath.Join(dir, name), os.O_CREATE|os.O_EXCL|os.O_RDWR)
	if err != nil {
		return nil, err
	}
	if err := preallocate(f, int64(size)); err != nil {
		return nil, errors.Join(fmt.Errorf("allocate %s: %w", f.Name(), err), f.Close())
	}
	return newWriter(f, dir), nil
}

// Delete implements types.VFS.
func (osFiles) Delete(dir, name string) error {
	if err := os.Remove(filepath.Join(dir, name)); err != nil {
		return err
	}
	return datadir.SyncDir(dir)
}

// OpenReader implements types.VFS.
func (osFiles) OpenReader(dir, name string) (types.ReadableFile, error) {
	f, err := openFile(filepath.Join(dir, name), os.O_RDONLY)
	if err != nil {
		return nil, err // not f, which would be a non-nil interface
	}
	return f, nil
}

// OpenWriter implements types.VFS. After a crash the file's directory entry may not be durable yet,
// so the first Sync also syncs the directory.
func (osFiles) OpenWriter(dir, name string) (types.WritableFile, error) {
	f, err := openFile(filepath.Join(dir, name), os.O_RDWR)
	if err != nil {
		return nil, err
	}
	return newWriter(f, dir), nil
}

func openFile(path string, flag int) (*os.File, error) {
	return descriptors.Await(func() (*os.File, error) { return os.OpenFile(path, flag, 0o644) })
}

// newWriter wraps a segment in a directory for appending.
func newWriter(f *os.File, dir string) types.WritableFile {
	file := &createdFile{File: f, dir: dir, syncer: fsync.For(f)}
	info, err := f.Stat()
	if err != nil || !file.syncer.HasDataSync() {
		return file // zeros would save nothing. With copy-on-write, they would use up the preallocated blocks.
	}
	return &zeroingFile{WritableFile: file, size: info.Size()}
}

// createdFile is a file whose first successful Sync also syncs its directory.
type createdFile struct {
	*os.File
	syncer    *fsync.Syncer
	dir       string
	dirSynced atomic.Bool
}

// Sync implements types.WritableFile.
func (f *createdFile) Sync() error {
	if f.dirSynced.Load() {
		return f.syncer.SyncData()
	}

	if err := f.syncer.Sync(); err != nil {
		return err
	}
	err := datadir.SyncDir(f.dir)
	f.dirSynced.Store(err == nil)
	return err
}
