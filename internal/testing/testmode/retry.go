package testmode

import "testing"

// NoRetryMarker is the text that scripts/tests.sh looks for in the output of a failed package.
const NoRetryMarker = "do not retry this test: it checks for lost or wrong data"

// NoRetry keeps the gate from retrying the test if it fails. Call it in each test or helper that
// checks for lost or wrong data. Such a bug may show in one run of a hundred, so a retry hides it.
func NoRetry(t testing.TB) {
	t.Helper()
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(NoRetryMarker)
		}
	})
}
