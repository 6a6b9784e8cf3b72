package fsync

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// kind is what matters about a file system for a sync.
type kind int

const (
	// unknown may be any ext4. It is also an overlay, which hides the file system below it.
	unknown kind = iota
	ext4NoJournal
	ext4InternalJournal
	ext4ExternalJournal // or an internal one, if /proc/fs is hidden
	xfs
	other
)

// choose returns the plan for a file system, under the kernel with that release ("uname -r").
func choose(k kind, release string) plan {
	switch k {
	case xfs, ext4InternalJournal:
		return plan{dataOnly: true}
	case ext4ExternalJournal:
		return plan{dataOnly: true, twice: true}
	case ext4NoJournal:
		return plan{touch: !syncsWithoutJournal(release)}
	case other:
		// With copy-on-write, an overwrite changes metadata too, so fdatasync would save nothing.
		return plan{}
	default:
		return plan{touch: !syncsWithoutJournal(release), twice: true}
	}
}

// syncsWithoutJournal reports whether a release such as "6.12.100+deb12-amd64" is known to have
// commit 1308255bbf84, "ext4: fix fsync(2) for nojournal mode". Linux 6.13 to 6.17 never got it.
func syncsWithoutJournal(release string) bool {
	var major, minor, patch int
	_, _ = fmt.Sscanf(release, "%d.%d.%d", &major, &minor, &patch) // a missing number stays 0
	return major >= 7 || major == 6 && minor == 12 && patch >= 80
}

// kernelRelease returns the release of the running kernel, or "" if it is unknown.
var kernelRelease = sync.OnceValue(func() string {
	var name unix.Utsname
	_ = unix.Uname(&name)
	return unix.ByteSliceToString(name.Release[:])
})

// planFor returns the plan for f. It caches nothing, because another file system can get the same
// device number later.
func planFor(f OSFile) plan {
	var system unix.Statfs_t
	var file unix.Stat_t
	err := withDescriptor(f, func(fd int) error {
		return errors.Join(unix.Fstatfs(fd, &system), unix.Fstat(fd, &file))
	})
	if err != nil {
		return choose(unknown, kernelRelease())
	}

	v := volume{magic: int64(system.Type), device: uint64(file.Dev)} //nolint:unconvert // the types vary by architecture
	return choose(v.kind(os.DirFS("/")), kernelRelease())
}

// volume is a mounted file system.
type volume struct {
	magic  int64  // its type, as statfs reports it
	device uint64 // the number of its block device
}

// kind classifies v. root contains sys and proc.
func (v volume) kind(root fs.FS) kind {
	switch v.magic {
	case unix.EXT4_SUPER_MAGIC:
		return v.ext4Kind(root)
	case unix.XFS_SUPER_MAGIC:
		return xfs
	case unix.OVERLAYFS_SUPER_MAGIC:
		return unknown
	default:
		return other
	}
}

// ext4Kind finds out where the journal of an ext4 is.
func (v volume) ext4Kind(root fs.FS) kind {
	link, err := fs.ReadLink(root, fmt.Sprintf("sys/dev/block/%d:%d", unix.Major(v.device), unix.Minor(v.device)))
	if err != nil {
		return unknown
	}
	device := path.Base(link)

	// jbd2 names an internal journal after its device and its inode, which mkfs.ext4 numbers 8.
	if _, err := fs.Stat(root, "proc/fs/jbd2/"+device+"-8"); err == nil {
		return ext4InternalJournal
	}

	// The file has the PID of the journal's thread, which is 0 in a container, or else "<none>".
	content, err := fs.ReadFile(root, "sys/fs/ext4/"+device+"/journal_task")
	if err != nil {
		return unknown
	}
	task := strings.TrimSpace(string(content))
	if task == "<none>" {
		return ext4NoJournal
	}
	if _, err := strconv.Atoi(task); err != nil {
		return unknown
	}
	return ext4ExternalJournal
}
