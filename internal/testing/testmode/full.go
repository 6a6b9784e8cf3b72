package testmode

import (
	"flag"
	"os"
	"testing"
)

// Full reports whether slow tests should run. It is true with SKIFF_TEST_FULL (set by .ci/run),
// with SKIFF_TEST_DEEP, with -race, and with -run. Only a plain "go test" skips slow tests, so a
// command that names a slow test never passes without running it.
func Full() bool {
	run := flag.Lookup("test.run")
	return deep() || Race || os.Getenv("SKIFF_TEST_FULL") != "" || run != nil && run.Value.String() != ""
}

// Sample returns full if [Full] is true, and otherwise plain. Use it for a number of seeds or
// rounds, or for a list of cases, so that a plain "go test" runs a part of a slow test.
func Sample[T any](plain, full T) T {
	if Full() {
		return full
	}
	return plain
}

// OnlyFull skips the test unless [Full] is true. .ci/run runs such tests, but not those that call
// [OnlyDeep].
//
// In a plain "go test", a package should take less than 4 s on one core. Use OnlyFull for a test
// that takes half a second or more, or a tenth of a second in a package near that limit. Each
// promise in docs/guarantees.md must keep one of its tests, at least as a [Sample].
func OnlyFull(t testing.TB) {
	t.Helper()
	if !Full() {
		t.Skip("slow: runs with SKIFF_TEST_FULL=1 or -run")
	}
}
