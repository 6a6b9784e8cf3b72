package datadir

import "syscall"

// FreeSpace returns the free bytes on the file system of a directory. known is false after an
// error, and for FUSE file systems that report no size.
func FreeSpace(dir string) (bytes int64, known bool) {
	var fs syscall.Statfs_t
	err := syscall.Statfs(dir, &fs)
	return bytesOf(fs.Bavail, &fs), err == nil && fs.Blocks > 0
}

// Capacity returns the used plus the free bytes on the file system of a directory, or 0 if unknown.
// It excludes the blocks that are reserved for root, so that the used percentage matches df.
func Capacity(dir string) int64 {
	var fs syscall.Statfs_t
	if syscall.Statfs(dir, &fs) != nil {
		return 0
	}
	return bytesOf(fs.Blocks-fs.Bfree+fs.Bavail, &fs)
}

// bytesOf converts a block count of statfs(2). Its unit is Frsize; Bsize is only the preferred I/O
// size, which is much larger on virtiofs and some FUSE file systems.
func bytesOf(blocks uint64, fs *syscall.Statfs_t) int64 {
	return int64(blocks) * int64(fs.Frsize) //nolint:unconvert // Frsize has 32 bits on some architectures
}

// Device returns the device number of the file system that a directory is on.
func Device(dir string) (device uint64, known bool) {
	var stat syscall.Stat_t
	err := syscall.Stat(dir, &stat)
	return uint64(stat.Dev), err == nil //nolint:unconvert // Dev has 32 bits on some architectures
}
