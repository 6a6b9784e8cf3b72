// Package require provides the assertion that the tests of all layers share. It imports nothing, so
// that any package's internal tests can use it.
package require

// T is the part of [testing.TB] that the test types of property-based tests also implement.
type T interface {
	Helper()
	Fatal(args ...any)
}

// NoError stops the test if err is not nil.
func NoError(t T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
