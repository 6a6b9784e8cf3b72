package walfile

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// overwritesInPlace reports whether f is on ext4 or XFS. On a copy-on-write file system, zeros would
// save nothing, and would use up the preallocated blocks.
func overwritesInPlace(f *os.File) bool {
	var fs unix.Statfs_t
	return unix.Fstatfs(int(f.Fd()), &fs) == nil && (fs.Type == unix.EXT4_SUPER_MAGIC || fs.Type == unix.XFS_SUPER_MAGIC)
}

// dataOnly is a file whose Sync makes the content and the size durable, but not the timestamps.
type dataOnly struct{ *os.File }

// Sync calls fdatasync.
func (f dataOnly) Sync() error {
	for {
		if err := unix.Fdatasync(int(f.Fd())); err == nil {
			return nil
		} else if !errors.Is(err, unix.EINTR) {
			return &os.PathError{Op: "sync", Path: f.Name(), Err: err}
		}
	}
}
