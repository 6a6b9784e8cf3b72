package leveldb

import (
	"golang.org/x/sys/unix"

	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// isMount reports whether a directory is on another file system than its parent.
func isMount(dir, parent string) bool {
	var here, above unix.Stat_t
	return unix.Stat(dir, &here) == nil && unix.Stat(parent, &above) == nil && here.Dev != above.Dev
}

// exchange swaps a marker and a directory, atomically if the file system supports that.
func exchange(markerPath, dir string) error {
	err := unix.Renameat2(unix.AT_FDCWD, markerPath, unix.AT_FDCWD, dir, unix.RENAME_EXCHANGE)
	if datadir.Unsupported(err) {
		return exchangeByRenaming(markerPath, dir)
	}
	return err
}
