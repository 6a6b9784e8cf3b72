package testmode

import (
	"flag"
	"os"
	"testing"
)

var deep = os.Getenv("SKIFF_TEST_DEEP") != ""

// Deep is true if SKIFF_TEST_DEEP is set, as scripts/deep does, and the race detector is off. Tests
// with many cases then run as many as time allows. Otherwise they run a sample, so that go test
// takes a minute or two.
var Deep = deep && !Race

// OnlyDeep skips a test that takes seconds of CPU time, unless SKIFF_TEST_DEEP is set.
func OnlyDeep(t testing.TB) {
	t.Helper()
	if !deep {
		t.Skip("takes long, and runs with SKIFF_TEST_DEEP=1")
	}
}

// Quick makes a package's tests cheaper, unless SKIFF_TEST_DEEP is set: temporary files are kept in
// memory, and property tests try fewer cases. Call it in TestMain before flag.Parse, so that flags
// can override it.
func Quick() {
	if deep {
		return
	}
	if checks := flag.Lookup("rapid.checks"); checks != nil {
		_ = checks.Value.Set("20")
	}
	tempInMemory()
}
