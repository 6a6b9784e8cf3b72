//go:build !linux

package datadir

// DropCache does nothing on this system, where checks may read the page cache.
func DropCache(string) {}
