package faults

import (
	"flag"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// Flags of the test binaries that use this package.
var (
	seedFlag     = flag.Uint64("faults.seed", 0, "seed of faults and clients; 0: another one each time")
	durationFlag = flag.Duration("faults.duration", 0, "how long a test goes on with faults; 0: a moment")
	delayFlag    = flag.Duration("faults.delay", 100*time.Microsecond, "one-way delay of all network links in a bubble")
)

// Seed returns the value of -faults.seed, or a random seed if the flag is 0.
func Seed() uint64 {
	if *seedFlag != 0 {
		return *seedFlag
	}
	return rand.Uint64()
}

// OnlyForLong skips a test that takes seconds of CPU time, unless -faults.duration or SKIFF_TEST_DEEP is set.
func OnlyForLong(t testing.TB) {
	t.Helper()
	if *durationFlag == 0 {
		testmode.OnlyDeep(t)
	}
}

// Duration returns the value of -faults.duration, or d.
func Duration(d time.Duration) time.Duration {
	if *durationFlag != 0 {
		return *durationFlag
	}
	return d
}

// Delay returns the value of -faults.delay.
func Delay() time.Duration { return *delayFlag }

// Setup returns [Seed] and [Duration] for a fault test that does not use [Run]. If the test fails,
// it logs the command that repeats it.
func Setup(t testing.TB, d time.Duration) (seed uint64, duration time.Duration) {
	t.Helper()
	seed, duration = Seed(), Duration(d)
	t.Cleanup(func() { logRepeatCommand(t, seed, duration) })
	return seed, duration
}

// logRepeatCommand logs the command that repeats the test, if the test has failed. The repetition
// is not exact, because timing differs.
func logRepeatCommand(t testing.TB, seed uint64, d time.Duration) {
	t.Helper()
	if t.Failed() {
		t.Logf("repeat it, in this package, with: go test -v -count=1 -run '^%s$' . -faults.seed=%d -faults.duration=%v -faults.delay=%v",
			t.Name(), seed, d, Delay())
	}
}
