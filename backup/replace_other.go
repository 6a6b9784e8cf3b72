//go:build !unix

package backup

import (
	"errors"
	"io/fs"
	"os"
)

// replaceDir renames dir to path, which must be missing or an empty directory.
func replaceDir(dir, path string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.Rename(dir, path)
}
