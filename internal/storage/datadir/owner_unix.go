//go:build unix

package datadir

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// KeepOwner changes the owner of root-owned files below dir to the owner of dir. It skips files
// with several hard links, and the file system's own entries, such as lost+found. Call it wherever
// root may have created files: an operator repairs a directory with sudo, and the service must be
// able to open it afterwards. It does nothing unless the process runs as root. Errors are ignored;
// the service will report any file that it cannot open.
func KeepOwner(dir string) {
	info, err := os.Stat(dir)
	if err != nil || !needsChown(info) {
		return
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return
	}
	defer func() { _ = root.Close() }()
	_ = fs.WalkDir(root.FS(), ".", func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return nil //nolint:nilerr // the others can be changed nevertheless
		}
		switch {
		case isFileSystemEntry(path) && e.IsDir():
			return fs.SkipDir
		case isFileSystemEntry(path):
			return nil
		}
		// Skip files with several hard links: they may belong to something outside the directory.
		if file, err := root.Lstat(path); err == nil && owner(file).Uid == 0 && (e.IsDir() || owner(file).Nlink == 1) {
			_ = root.Lchown(path, int(owner(info).Uid), int(owner(info).Gid))
		}
		return nil
	})
}

// GiveTo changes the owner of a new file or directory to the owner of reference, if this process
// runs as root.
func GiveTo(path string, reference fs.FileInfo) {
	if needsChown(reference) {
		_ = os.Lchown(path, int(owner(reference).Uid), int(owner(reference).Gid))
	}
}

// needsChown reports whether this process runs as root while file belongs to another user.
func needsChown(file fs.FileInfo) bool { return os.Geteuid() == 0 && owner(file).Uid != 0 }

// owner returns a file's stat data, for its Uid, Gid and Nlink. All are 0 if they are unavailable.
func owner(file fs.FileInfo) *syscall.Stat_t {
	if stat, ok := file.Sys().(*syscall.Stat_t); ok {
		return stat
	}
	return &syscall.Stat_t{}
}

// InheritOwner changes the owner of a new file or directory to the owner of its parent, if this
// process runs as root.
func InheritOwner(path string) {
	if parent, err := os.Stat(filepath.Dir(path)); err == nil {
		GiveTo(path, parent)
	}
}
