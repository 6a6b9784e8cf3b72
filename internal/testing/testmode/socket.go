package testmode

import (
	"os"
	"testing"
)

// SocketDir is t.TempDir for Unix sockets, without the test's name in the path. On macOS a socket's
// path has at most 103 bytes, of which TMPDIR takes 49.
func SocketDir(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "skiff")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}
