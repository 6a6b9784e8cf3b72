//go:build !linux

package datadir

// FreeSpace returns the free bytes on the disk of a directory, where that is known.
func FreeSpace(string) (bytes int64, known bool) { return 0, false }

// Capacity returns the size of the disk of a directory, which is unknown on this system.
func Capacity(string) int64 { return 0 }

// Device returns the number of the file system that a directory is on, which is unknown on this system.
func Device(string) (device uint64, known bool) { return 0, false }
