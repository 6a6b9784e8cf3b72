package walfile

import (
	"errors"
	"os"
	"syscall"

	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// preallocate sets the size of a new file, and allocates its blocks if the file system supports
// that.
func preallocate(f *os.File, size int64) error {
	if size == 0 {
		return nil
	}
	err := syscall.Fallocate(int(f.Fd()), 0, 0, size)
	if datadir.Unsupported(err) || errors.Is(err, syscall.EINTR) {
		return f.Truncate(size)
	}
	return err
}
