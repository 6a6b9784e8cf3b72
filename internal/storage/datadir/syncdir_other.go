//go:build !windows

package datadir

import "os"

// openForSync opens a directory for fsync.
func openForSync(path string) (*os.File, error) { return os.Open(path) }
