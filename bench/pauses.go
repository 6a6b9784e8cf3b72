package main

import (
	"runtime"
	"slices"
	"sync"
	"time"
)

// pauses describes the machine's scheduling pauses, measured with one busy-looping thread per core.
// These pauses show up in the tail latency of every system.
type pauses struct {
	Seconds    float64 `json:"seconds"`     // how long the threads ran
	Long       int     `json:"long"`        // pauses of more than a millisecond, in all threads
	P999Micros float64 `json:"p999_micros"` // p99.9 of the longest pause per millisecond
	MaxMicros  float64 `json:"max_micros"`
}

func findPauses(d time.Duration) *pauses {
	threads := make([][]time.Duration, runtime.NumCPU())
	var running sync.WaitGroup
	for i := range threads {
		running.Go(func() { threads[i] = spin(d) })
	}
	running.Wait()

	all := slices.Concat(threads...)
	slices.Sort(all)
	firstLong, _ := slices.BinarySearch(all, time.Millisecond)
	return &pauses{
		Seconds:    d.Seconds(),
		Long:       len(all) - firstLong,
		P999Micros: micros(all[len(all)*999/1000]),
		MaxMicros:  micros(all[len(all)-1]),
	}
}

// spin reads the clock in a busy loop, and returns the longest pause in each millisecond. A pause
// longer than a millisecond counts once.
func spin(d time.Duration) (longest []time.Duration) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()

	begun := time.Now()
	last, counted, pause := begun, begun, time.Duration(0)
	for last.Sub(begun) < d {
		now := time.Now()
		pause = max(pause, now.Sub(last))
		if now.Sub(counted) >= time.Millisecond {
			longest = append(longest, pause)
			counted, pause = now, 0
		}
		last = now
	}
	return append(longest, pause)
}
