//go:build unix

// Package exhaust simulates file descriptor exhaustion in tests.
package exhaust

import (
	"syscall"
	"testing"
	"time"
)

// For sets the process's file descriptor limit to zero for the duration d, and returns immediately.
// No other test may run concurrently.
func For(t *testing.T, d time.Duration) {
	t.Helper()
	var old syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &old); err != nil {
		t.Fatal(err)
	}
	none := old
	none.Cur = 0
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &none); err != nil {
		t.Fatal(err)
	}
	restored := make(chan error, 1)
	time.AfterFunc(d, func() { restored <- syscall.Setrlimit(syscall.RLIMIT_NOFILE, &old) })
	t.Cleanup(func() {
		if err := <-restored; err != nil {
			t.Error(err)
		}
	})
}
