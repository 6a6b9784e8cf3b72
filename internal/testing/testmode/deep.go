package testmode

import (
	"flag"
	"os"
	"testing"

	"github.com/skiffdb/skiff/internal/base/fsync"
)

// deep must read the variable at each call. The go command reuses a cached result unless a variable
// has changed that was read during m.Run, so it misses reads in an initializer or in TestMain.
func deep() bool { return os.Getenv("SKIFF_TEST_DEEP") != "" }

// Deep is true if SKIFF_TEST_DEEP is set, as scripts/deep does, and the race detector is off. Tests
// with many cases then run as many as time allows. Otherwise they run a sample, so that go test
// takes a few minutes.
func Deep() bool { return deep() && !Race }

// OnlyDeep skips a test that takes seconds of CPU time, unless SKIFF_TEST_DEEP is set.
func OnlyDeep(t testing.TB) {
	t.Helper()
	if !deep() {
		t.Skip("takes long, and runs with SKIFF_TEST_DEEP=1")
	}
}

// Quick makes a package's tests cheaper, unless SKIFF_TEST_DEEP is set: temporary files are kept in
// memory, and property tests try fewer cases. It also skips the syncs of real files, unless
// SKIFF_TEST_SYNC is set. Benchmarks keep the temporary directory and the syncs. Quick parses the
// flags, which override its defaults, so call it in TestMain after setting other defaults.
func Quick() {
	if !deep() {
		if checks := flag.Lookup("rapid.checks"); checks != nil {
			_ = checks.Value.Set("20")
		}
	}
	flag.Parse()
	if flag.Lookup("test.bench").Value.String() != "" {
		return
	}

	if !deep() {
		tempInMemory()
	}
	if os.Getenv("SKIFF_TEST_SYNC") == "" {
		fsync.SkipInTests()
	}
}
