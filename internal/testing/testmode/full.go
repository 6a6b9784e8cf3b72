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

// OnlyFull skips the test unless [Full] is true. Use it for tests that take half a second or more.
// .ci/run runs such tests, but not those that call [OnlyDeep].
func OnlyFull(t testing.TB) {
	t.Helper()
	if !Full() {
		t.Skip("slow: runs with SKIFF_TEST_FULL=1 or -run")
	}
}
