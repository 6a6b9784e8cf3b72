//go:build !linux

package datadir

// DropCache does nothing on this operating system, so checks may read from the page cache.
func DropCache(string) {}
