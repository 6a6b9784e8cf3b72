//go:build !linux

package fsync

func planFor(OSFile) plan { return plan{} }

// No plan of these systems uses the next two.

func touch(OSFile) {}

func fdatasync(f OSFile) error { return f.Sync() }
