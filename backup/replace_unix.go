//go:build unix

package backup

import (
	"errors"
	"fmt"
	"os"
	"syscall"
)

// replaceDir atomically renames dir to path, which must be missing or an empty directory.
// [os.Rename] would refuse to replace a directory.
func replaceDir(dir, path string) error {
	err := syscall.Rename(dir, path)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, syscall.EBUSY):
		return fmt.Errorf("%s is a mount point: %w", path, err)
	}
	return &os.LinkError{Op: "rename", Old: dir, New: path, Err: err}
}
