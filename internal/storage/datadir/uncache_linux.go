package datadir

import (
	"os"

	"golang.org/x/sys/unix"
)

// DropCache evicts a file from the page cache, so that the next reads verify the medium and not a
// copy in memory. Pages that are dirty or mapped stay. It is best effort: the reads report errors.
func DropCache(path string) {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return // opening a named pipe would block
	}
	if f, err := os.Open(path); err == nil {
		_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
		_ = f.Close()
	}
}
