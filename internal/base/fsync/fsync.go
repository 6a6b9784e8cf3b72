// Package fsync syncs files, and lets Skiff's own tests skip that. A sync takes many milliseconds on
// macOS, and only a test that cuts the power can tell whether it has happened.
//
// No option or environment variable of a program reaches [SkipInTests]. TestOnlyTestsSkipSyncs in
// internal/testing/repo checks its callers.
package fsync

var skipped bool

// SkipInTests turns syncs off in this process. Call it before the first test starts.
func SkipInTests() { skipped = true }

// Skipped reports whether syncs are off. It is for the options of libraries that sync on their own.
func Skipped() bool { return skipped }

// File syncs a file or directory of the operating system, unless syncs are off. Simulated disks must
// not use it, since they lose unsynced data.
func File(f interface{ Sync() error }) error {
	if skipped {
		return nil
	}
	return f.Sync()
}
