//go:build !linux

package leveldb

func exchange(markerPath, dir string) error { return exchangeByRenaming(markerPath, dir) }

func isMount(string, string) bool { return false }
