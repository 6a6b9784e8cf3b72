//go:build !linux

package leveldb

// exchange swaps a marker and a directory. It is atomic only on Linux.
func exchange(markerPath, dir string) error { return exchangeByRenaming(markerPath, dir) }

// isMount always returns false: mount points are detected only on Linux.
func isMount(string, string) bool { return false }
