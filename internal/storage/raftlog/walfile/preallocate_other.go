//go:build !linux

package walfile

import "os"

// preallocate sets the size of a new file.
func preallocate(f *os.File, size int64) error { return f.Truncate(size) }
