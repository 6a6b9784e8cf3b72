// Package sched measures how long this process's goroutines wait for a CPU, and extends timeouts
// accordingly.
//
// Go has no priorities. In a process with more runnable goroutines than CPUs, a goroutine that
// receives a message, returns from a system call or yields waits behind all of them. Such a process
// would take its peers for dead.
//
// The state is global, like the scheduler. A synctest bubble neither sees nor changes it. All
// functions are safe for concurrent use.
package sched

import (
	"context"
	"runtime"
	"time"
)

const (
	maxGrace = 5 * time.Second // half of the default RequestTimeout
	hops     = 8               // a forwarded request waits about six times in sequence; two are a margin
)

// OutOfCPU and Advice are the diagnosis in all messages, after a subject such as "this process".
const (
	OutOfCPU = "is out of CPU"
	Advice   = "limit the program's CPU-bound goroutines to fewer than GOMAXPROCS, or add cores"
)

// Delay returns how long goroutines have recently waited for a CPU, or 0 if that was not long.
func Delay() time.Duration {
	if d := time.Duration(process.delay.Load()); d >= minDelay && !inBubble() {
		return d
	}
	return 0
}

// Shortage is like Delay, but stays 0 after a single pause or a short burst. It is for diagnoses:
// the process is out of CPU if it is positive.
func Shortage() time.Duration {
	if process.longSamples.Load() < shortageAfter {
		return 0
	}
	return Delay()
}

// Extend returns a timeout that detects the failure of a peer, plus a grace period for the current
// Delay. Never extend a lease, or another time on which safety depends. TestTimeoutsHaveGrace in
// internal/testing/repo finds the timeouts that lack it.
func Extend(timeout time.Duration) time.Duration { return timeout + min(hops*Delay(), maxGrace) }

// WithTimeout is context.WithTimeout with [Extend].
func WithTimeout(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, Extend(timeout))
}

// Yield lets other goroutines run, unless that would take long.
func Yield() {
	if Delay() == 0 {
		runtime.Gosched()
	}
}

// inBubble reports whether the caller is in a synctest bubble, whose clock has no monotonic reading.
func inBubble() bool {
	now := time.Now()
	return now == now.Round(0) //nolint:staticcheck // Equal ignores whether there is such a reading
}
