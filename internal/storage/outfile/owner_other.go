//go:build !unix

package outfile

import (
	"io/fs"
	"os"
)

// setOwner does nothing: file owners are copied only on Unix.
func setOwner(*os.File, fs.FileInfo) error { return nil }
