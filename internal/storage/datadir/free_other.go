//go:build !linux

package datadir

// FreeSpace always reports that the free space is unknown on this operating system.
func FreeSpace(string) (bytes int64, known bool) { return 0, false }

// Capacity returns 0: the size of a file system is unknown on this operating system.
func Capacity(string) int64 { return 0 }

// Device always reports that the device number is unknown on this operating system.
func Device(string) (device uint64, known bool) { return 0, false }
