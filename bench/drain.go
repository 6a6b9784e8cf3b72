package main

import "time"

// The systems are measured alternately, and the waiting systems keep running. Pausing a system with
// SIGSTOP would make its members miss heartbeats and elect a new leader. Instead, each turn lasts
// until the system has drained: its compactions, flushes and garbage collection have finished, and
// only heartbeats remain.

// idleThreshold defines when a process counts as idle.
type idleThreshold struct {
	window time.Duration // sampling interval
	share  float64       // fraction of one core above which a window counts as busy
	limit  time.Duration // await gives up after this long
}

// drain waits until this process is idle, and returns how long it was busy. flushInterval is the
// period of a timer that may still start work, or 0.
func drain(flushInterval time.Duration) time.Duration {
	// Three idle members use up to a tenth of a core.
	q := idleThreshold{window: 20 * time.Millisecond, share: 0.25, limit: 30 * time.Second}
	return q.await(flushInterval, ownCPU, waitsForDisk)
}

// await waits for at least the duration least, and then for an idle window. It returns the total
// length of the busy windows. cpu returns the CPU time used so far, and blocked reports whether the
// process is waiting for the disk.
func (q idleThreshold) await(least time.Duration, cpu func() time.Duration, blocked func() bool) (busy time.Duration) {
	begun := time.Now()
	for time.Since(begun) < q.limit {
		from, used := time.Now(), cpu()
		time.Sleep(q.window)
		window := time.Since(from)
		if float64(cpu()-used) > q.share*float64(window) || blocked() {
			busy += window
		} else if time.Since(begun) > least {
			break
		}
	}
	return busy
}
