package testmode

import (
	"os"
	"syscall"
)

// tempInMemory points TMPDIR at /dev/shm, if TMPDIR is unset and 4 GiB are free there. On disk,
// cluster tests spend a third of their CPU time syncing and creating files.
func tempInMemory() {
	const memory, plenty = "/dev/shm", 4 << 30
	var fs syscall.Statfs_t
	if os.Getenv("TMPDIR") != "" || syscall.Statfs(memory, &fs) != nil || fs.Bavail*uint64(fs.Bsize) < plenty { //nolint:gosec // a size
		return
	}
	_ = os.Setenv("TMPDIR", memory)
}
