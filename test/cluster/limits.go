package cluster

import (
	"errors"
	"os"
	"syscall"
	"testing"
)

// limited wraps a command line so that it runs under Options.Limit.
func (c *Cluster) limited(command ...string) []string {
	if c.options.Limit == "" {
		return command
	}
	return append([]string{"sh", "-c", "ulimit " + c.options.Limit + ` && exec "$@"`, "sh"}, command...)
}

// fullPipe returns the write end of a pipe that is full.
func fullPipe(t testing.TB) *os.File {
	t.Helper()
	var ends [2]int
	if err := syscall.Pipe2(ends[:], syscall.O_CLOEXEC); err != nil {
		t.Fatalf("make a pipe: %v", err)
	}
	r, w := os.NewFile(uintptr(ends[0]), "unread"), os.NewFile(uintptr(ends[1]), "full")
	t.Cleanup(func() { _, _ = r.Close(), w.Close() })

	if err := syscall.SetNonblock(ends[1], true); err != nil {
		t.Fatalf("fill a pipe: %v", err)
	}
	var err error
	for err == nil {
		_, err = syscall.Write(ends[1], make([]byte, 1))
	}
	if !errors.Is(err, syscall.EAGAIN) {
		t.Fatalf("fill a pipe: %v", err)
	}
	if err := syscall.SetNonblock(ends[1], false); err != nil { // writes block
		t.Fatalf("fill a pipe: %v", err)
	}
	return w
}
