package walfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// suitsDataSync reports whether the log should write zeros ahead in f, and sync it with fdatasync.
// In any doubt it returns false, which selects fsync.
func suitsDataSync(f *os.File) bool {
	var system unix.Statfs_t
	var file unix.Stat_t
	if unix.Fstatfs(int(f.Fd()), &system) != nil || unix.Fstat(int(f.Fd()), &file) != nil {
		return false
	}
	v := volume{magic: int64(system.Type), device: uint64(file.Dev)} //nolint:unconvert // the types vary by architecture
	return v.suitsDataSync(os.DirFS("/sys"))
}

// volume is a mounted file system.
type volume struct {
	magic  int64  // its type, as statfs reports it
	device uint64 // the number of its block device
}

// suitsDataSync reports whether fdatasync is faster than fsync on v, and no less durable.
func (v volume) suitsDataSync(sysfs fs.FS) bool {
	switch v.magic {
	case unix.XFS_SUPER_MAGIC:
		return true
	case unix.EXT4_SUPER_MAGIC:
		// Without a journal, the fdatasync of Linux 6.1 neither flushes the device, nor records that
		// a preallocated block was written. An external journal counts too: both calls skip flushes
		// there, but fsync skips far more. See docs/internals/upstream.md.
		return v.hasExt4Journal(sysfs)
	default:
		// With copy-on-write, zeros would save nothing, and would use up the preallocated blocks.
		return false
	}
}

// hasExt4Journal reports whether sysfs shows a journal for v.
func (v volume) hasExt4Journal(sysfs fs.FS) bool {
	device, err := fs.ReadLink(sysfs, fmt.Sprintf("dev/block/%d:%d", unix.Major(v.device), unix.Minor(v.device)))
	if err != nil {
		return false
	}
	// The file has the PID of the journal's thread, which is 0 in a container, or else "<none>".
	task, err := fs.ReadFile(sysfs, path.Join("fs/ext4", path.Base(device), "journal_task"))
	if err != nil {
		return false
	}
	_, err = strconv.Atoi(strings.TrimSpace(string(task)))
	return err == nil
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
