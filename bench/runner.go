package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"time"
)

// measurement is the result of one system in one case. CPU time, allocations and memory cover the
// system's whole process, including all members and callers.
type measurement struct {
	System string    `json:"system"`
	Rates  []float64 `json:"rates"` // operations per second, by round

	// Totals of all turns. A turn is a warm-up, a slice, and the drain of its background work.
	Ops          int     `json:"ops"`
	Seconds      float64 `json:"seconds"` // without the drains
	DrainSeconds float64 `json:"drain_seconds"`
	CPUSeconds   float64 `json:"cpu_seconds"`
	Allocs       uint64  `json:"allocs"`
	AllocBytes   uint64  `json:"alloc_bytes"`

	// Totals of the time between this system's turns, during which it can disturb other systems.
	WaitSeconds    float64 `json:"wait_seconds"`
	WaitCPUSeconds float64 `json:"wait_cpu_seconds"`

	Latency         latencies `json:"latency"`
	PeakRSSBytes    uint64    `json:"peak_rss_bytes"`
	BytesPerWatcher float64   `json:"bytes_per_watcher,omitempty"`
	LeaderChanges   int       `json:"leader_changes,omitempty"`
	Errors          int       `json:"errors,omitempty"` // failed operations; not included in other fields
	LastError       string    `json:"last_error,omitempty"`
}

// sustained returns the operations per second if the drains count as time spent.
func (m measurement) sustained() float64 { return float64(m.Ops) / (m.Seconds + m.DrainSeconds) }

// cpuMicros returns the CPU time per operation, in microseconds.
func (m measurement) cpuMicros() float64 { return 1e6 * m.CPUSeconds / float64(m.Ops) }

// runner implements subject inside a system's process. It is not safe for concurrent use.
type runner struct {
	cluster *cluster
	dir     string // has the cluster's files
	keys    int

	// The current case.
	workload  workload
	length    time.Duration // length of a slice
	workers   []*worker     // kept across slices, so that slices do not repeat the same keys
	setup     *setup
	op        operation
	result    measurement
	latency   histogram
	lastUsage usage // usage at the end of the latest turn
}

func (r *runner) begin(c benchCase, slice time.Duration) (err error) {
	*r = runner{cluster: r.cluster, dir: r.dir, keys: r.keys, length: slice}
	if r.workload, err = workloadNamed(c.Workload); err != nil {
		return err
	}

	switch {
	case c.Callers >= 10_000: // just starting the callers takes much of a normal slice
		r.length *= 8
	case r.workload.slow:
		r.length *= 2
	}

	keys, err := r.provideKeys()
	if err != nil {
		return err
	}
	for i := range c.Callers {
		r.workers = append(r.workers, newWorker(i, keys, c.String()))
	}

	if err = r.prepare(); err == nil {
		var warmUp burst
		if warmUp, err = r.repeat(r.length / 2); err != nil {
			return err
		}
		err = warmUp.lastError
	}
	if errors.Is(err, errUnsupported) {
		r.release()
		r.drain()
		return errUnsupported
	}
	if r.op == nil {
		return err
	}

	// Other errors of the warm-up will recur in the slices, which count them.
	r.result.BytesPerWatcher = r.setup.bytesPerWatcher
	r.drain()
	resetOwnPeak()
	r.lastUsage = ownUsage()
	return nil
}

// provideKeys returns the number of keys that the workload uses, and writes them if necessary.
func (r *runner) provideKeys() (keys int, err error) {
	if !r.workload.tenfold {
		return r.keys, nil
	}
	keys = 10 * r.keys
	if r.cluster.hasTenfold {
		return keys, nil
	}

	leader, err := r.cluster.awaitLeader()
	if err == nil {
		err = fill(r.cluster.members[leader], keys)
	}
	r.cluster.hasTenfold = err == nil
	drain(r.cluster.flushInterval)
	return keys, err
}

// fillPageCache reads all files below dir. Some machines evict idle pages although memory is free,
// so the system that has waited longest would otherwise be the only one to read from the disk.
// It ignores errors, because compactions remove files concurrently.
func fillPageCache(dir string) {
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		if f, err := os.Open(path); err == nil {
			_, _ = io.Copy(io.Discard, f)
			_ = f.Close()
		}
		return nil
	})
}

// prepare sets the workload up for the current leader. It does nothing if the leader has not
// changed since the last call.
func (r *runner) prepare() error {
	leader, err := r.cluster.awaitLeader()
	if err != nil {
		return err
	}

	if r.setup != nil {
		if r.setup.leaderIndex == leader {
			return nil
		}
		if err := r.setup.verify(); err != nil {
			return err
		}
		r.result.LeaderChanges++
		r.release()
	}

	r.setup = newSetup(context.Background(), r.cluster, leader, len(r.workers))
	r.setup.keys = r.workers[0].keys
	if err := r.warmCaches(); err != nil {
		return err
	}
	r.op, err = r.workload.prepare(r.setup)
	return err
}

// warmCaches reads all keys at the members that the workload names, once per member. Random gets
// need about three times as many reads as there are keys to reach 95% of them. That is more than
// one caller does in a whole case, which would therefore measure how fast a cache fills.
func (r *runner) warmCaches() error {
	if r.workload.warm == nil {
		return nil
	}

	const readers = 64
	for _, m := range r.workload.warm(r.setup) {
		if slices.Contains(r.cluster.warmed, m) {
			continue
		}

		err := inParallel(readers, r.keys, func(_ *rand.ChaCha8, i int) error {
			return m.get(appendKey(nil, i), stale)
		})
		if err != nil {
			return fmt.Errorf("warm the caches: %w", err)
		}
		r.cluster.warmed = append(r.cluster.warmed, m)
	}
	return nil
}

func (r *runner) release() {
	if r.setup != nil {
		r.setup.close()
	}
	r.setup, r.op = nil, nil
}

func (r *runner) drain() time.Duration {
	if r.workload.writes {
		return drain(r.cluster.flushInterval)
	}
	return drain(0)
}

func (r *runner) slice() error {
	if err := r.prepare(); err != nil {
		return err
	}

	m, before := &r.result, ownUsage()
	m.WaitSeconds += before.at.Sub(r.lastUsage.at).Seconds()
	m.WaitCPUSeconds += (before.cpu - r.lastUsage.cpu).Seconds()
	if r.workload.tenfold || r.workload.uncached {
		fillPageCache(r.dir)
		before = ownUsage()
	}

	if !r.workload.slow { // wakes the threads and refills the CPU's caches
		m.add(repeatFor(r.length/8, r.op, r.workers))
	}
	timed, err := r.repeat(r.length)
	if err != nil {
		return err
	}
	m.add(timed)
	m.Rates = append(m.Rates, math.Round(100*timed.rate())/100)
	r.latency.addAll(r.workers)

	m.DrainSeconds += r.drain().Seconds()
	r.lastUsage = ownUsage()
	m.CPUSeconds += (r.lastUsage.cpu - before.cpu).Seconds()
	m.Allocs += r.lastUsage.allocs - before.allocs
	m.AllocBytes += r.lastUsage.allocBytes - before.allocBytes
	return nil
}

// repeat runs the closed loop for d, and then finishes the work that it has left.
func (r *runner) repeat(d time.Duration) (burst, error) {
	b := repeatFor(d, r.op, r.workers)

	begun := time.Now()
	err := r.setup.finish()
	b.elapsed += time.Since(begun)
	return b, err
}

func (r *runner) end() (measurement, error) {
	m := r.result
	m.Latency, m.PeakRSSBytes = r.latency.latencies(), ownPeak()

	err := r.setup.verify()
	r.release()
	r.drain()

	if m.Ops == 0 {
		return m, fmt.Errorf("no operation succeeded: %s", m.LastError)
	}
	return m, err
}

func (m *measurement) add(b burst) {
	m.Ops += b.ops
	m.Seconds += b.elapsed.Seconds()
	m.Errors += b.errors
	if b.lastError != nil {
		m.LastError = b.lastError.Error()
	}
}

// burst is the outcome of repeatFor.
type burst struct {
	ops, errors int
	lastError   error
	elapsed     time.Duration
}

func (b burst) rate() float64 { return float64(b.ops) / b.elapsed.Seconds() }

// repeatFor runs a closed loop: each worker calls op at least once, and repeats until d has passed.
// Calls still in flight at that point finish, and count towards both operations and elapsed time.
// The latencies of successful calls are stored in the workers.
func repeatFor(d time.Duration, op operation, workers []*worker) (b burst) {
	var mu sync.Mutex // guards b
	var running sync.WaitGroup
	begun := time.Now()
	for _, w := range workers {
		running.Go(func() {
			w.took = w.took[:0]
			for last, more := time.Since(begun), true; more; more = last < d {
				err := op(w)
				now := time.Since(begun)
				if err == nil {
					w.took = append(w.took, now-last)
				} else {
					mu.Lock()
					b.errors, b.lastError = b.errors+1, err
					mu.Unlock()
				}
				last = now
			}
		})
	}

	running.Wait()
	b.elapsed = time.Since(begun)

	for _, w := range workers {
		b.ops += len(w.took)
	}
	return b
}

// usage is the cumulative resource usage of this process at one time.
type usage struct {
	at                 time.Time
	cpu                time.Duration
	allocs, allocBytes uint64
}

func ownUsage() usage {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return usage{at: time.Now(), cpu: ownCPU(), allocs: m.Mallocs, allocBytes: m.TotalAlloc}
}
