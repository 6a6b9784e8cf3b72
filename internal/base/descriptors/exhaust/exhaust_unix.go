//go:build unix

// Package exhaust simulates file descriptor exhaustion in tests.
package exhaust

import (
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// Now sets the process's file descriptor limit to zero until restore is called. No other test may
// run concurrently.
func Now(t *testing.T) (restore func()) {
	var old syscall.Rlimit
	check := func(err error) {
		if err != nil {
			t.Error(err)
		}
	}
	check(syscall.Getrlimit(syscall.RLIMIT_NOFILE, &old))
	check(syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Max: old.Max}))
	return func() { check(syscall.Setrlimit(syscall.RLIMIT_NOFILE, &old)) }
}

// For is like Now, but restores the limit after d. It returns immediately.
func For(t *testing.T, d time.Duration) {
	restore, restored := Now(t), make(chan struct{})
	time.AfterFunc(d, func() { restore(); close(restored) })
	t.Cleanup(func() { <-restored })
}

// Repeatedly exhausts the descriptors for a millisecond at a time, as a spike of connections does,
// until stop is called.
func Repeatedly(t *testing.T) (stop func()) {
	var stopped atomic.Bool
	var running sync.WaitGroup
	running.Go(func() {
		for !stopped.Load() {
			restore := Now(t)
			time.Sleep(time.Millisecond)
			restore()
			time.Sleep(2 * time.Millisecond)
		}
	})
	return func() { stopped.Store(true); running.Wait() }
}
