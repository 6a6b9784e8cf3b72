package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
)

// growthResult is the performance of puts and gets while a cluster grew by growthStep keys, up to
// Keys. The puts never pause, so each step pays for the compaction backlog of the previous step,
// and leaves a similar backlog.
type growthResult struct {
	System string     `json:"system"`
	Keys   int        `json:"keys"`
	Puts   throughput `json:"puts"`
	Gets   throughput `json:"gets"`
	Errors int        `json:"errors,omitempty"` // failed calls, not included in other fields
}

// throughput is the rate and the latency of calls that ran without a pause.
type throughput struct {
	OpsPerSecond float64 `json:"ops_per_second"`
	latencies
}

func (h *histogram) throughput(elapsed time.Duration) throughput {
	return throughput{float64(h.n) / elapsed.Seconds(), h.latencies()}
}

const (
	growthStep    = 1_000_000 // keys per result; four times the level-0 compaction trigger
	growthWriters = 256
	growthReaders = 16
	growthTries   = 5 // consecutive failures of one caller that abort the measurement
)

// measureGrowth measures the systems one after the other. They cannot alternate: each pause would
// let compactions catch up, and the compaction backlog is what this part measures.
func measureGrowth(ctx context.Context, c config, dir string, r *results) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	for _, name := range c.selectedOr("skiff", "dragonboat") {
		progress("growth: %s", name)
		o := hostOptions{System: name, Dir: filepath.Join(dir, name), Keys: c.growth, Profile: c.profile}
		cmd := exec.CommandContext(ctx, self, o.args("grow")...)
		cmd.Stderr = os.Stderr
		out, err := cmd.Output()
		var steps []growthResult
		if err == nil {
			err = json.Unmarshal(out, &steps)
		}
		if err := errors.Join(err, os.RemoveAll(o.Dir)); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		for _, step := range steps {
			step.System = name
			r.Growth = append(r.Growth, step)
		}
	}
	return nil
}

// growthRun is the state of a growth measurement, in which writers add keys while readers read
// them.
type growthRun struct {
	keys int // target number of keys
	// written is the number of keys that each writer has written. Readers choose only among these
	// keys.
	written [growthWriters]atomic.Int64
	over    atomic.Bool

	mu         sync.Mutex // guards all below
	present    int        // total keys written
	begun      time.Time  // start of the current step
	puts, gets histogram
	failed     int
	results    []growthResult
}

// grow measures puts of new keys and linearizable gets of existing ones at all members, and prints
// the results for the parent process.
func grow(o hostOptions, cluster *cluster) error {
	g := &growthRun{keys: o.Keys}
	leader, err := cluster.awaitLeader()
	if err != nil {
		return err
	}
	if err := g.writeFirst(cluster.members[leader]); err != nil {
		return err
	}
	stop, err := startProfile(o.Profile)
	if err != nil {
		return err
	}
	defer stop()
	g.begun = time.Now()
	members := cluster.members
	errs := make([]error, growthWriters+growthReaders)
	var running sync.WaitGroup
	for i := range errs {
		do := g.write
		if i >= growthWriters {
			do = g.read
		}
		running.Go(func() {
			w := newWorker(i, 0, "growth")
			errs[i] = g.repeat(func() error { return do(members[i%len(members)], w, i) })
		})
	}
	running.Wait()
	if err := cmp.Or(errs...); err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(g.results)
}

// repeat makes calls until the measurement is over. It counts failed calls and continues, so that a
// system that stalls or elects a new leader is still measured. It aborts the measurement if the
// system does not recover, or has lost a key.
func (g *growthRun) repeat(call func() error) error {
	for inARow := 0; !g.over.Load(); {
		err := call()
		if err == nil {
			inARow = 0
			continue
		}
		if inARow++; inARow == growthTries || errors.Is(err, leveldb.ErrNotFound) {
			g.over.Store(true)
			return err
		}
		g.mu.Lock()
		if g.failed++; g.failed == 1 {
			progress("growth: %d keys: %v", g.present, err)
		}
		g.mu.Unlock()
	}
	return nil
}

// writeFirst writes the first key of each writer, so that readers always find a key.
func (g *growthRun) writeFirst(c client) error {
	w := newWorker(0, 0, "first")
	var keys, values [][]byte
	for i := range g.written {
		keys, values = append(keys, growthKey(i, 0)), append(values, w.value())
		g.written[i].Store(1)
	}
	g.present = len(keys)
	for i := 0; i < len(keys); i += batched { // etcd's limit is 128
		end := min(i+batched, len(keys))
		if err := c.batch(keys[i:end], values[i:end]); err != nil {
			return err
		}
	}
	return nil
}

func (g *growthRun) write(c client, w *worker, writer int) error {
	begun := time.Now()
	if err := c.put(growthKey(writer, g.written[writer].Load()), w.value()); err != nil {
		return fmt.Errorf("put a new key: %w", err)
	}
	took := time.Since(begun)
	g.written[writer].Add(1)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.present >= g.keys {
		return nil // this put finished after the last step
	}
	g.present++
	g.puts.add(took)
	if g.present%growthStep == 0 || g.present == g.keys {
		g.endStep()
	}
	return nil
}

func (g *growthRun) read(c client, w *worker, _ int) error {
	writer := w.rand.IntN(growthWriters)
	key := growthKey(writer, w.rand.Int64N(g.written[writer].Load()))
	begun := time.Now()
	if err := c.get(key, linearizable); err != nil {
		return fmt.Errorf("get an existing key: %w", err)
	}
	took := time.Since(begun)
	g.mu.Lock()
	defer g.mu.Unlock()
	g.gets.add(took)
	return nil
}

// endStep stores the result of a step, and starts the next step. The caller must hold mu.
func (g *growthRun) endStep() {
	elapsed := time.Since(g.begun)
	r := growthResult{Keys: g.present, Puts: g.puts.throughput(elapsed), Gets: g.gets.throughput(elapsed), Errors: g.failed}
	g.results = append(g.results, r)
	g.begun, g.puts, g.gets, g.failed = time.Now(), histogram{}, histogram{}, 0
	if g.present >= g.keys {
		g.over.Store(true)
	}
	progress("growth: %d keys, %.0f puts/s with p99 %.0f ms, %.0f gets/s with p99 %.0f ms",
		r.Keys, r.Puts.OpsPerSecond, r.Puts.P99Micros/1e3, r.Gets.OpsPerSecond, r.Gets.P99Micros/1e3)
}

// growthKey returns the nth key of a writer.
func growthKey(writer int, n int64) []byte {
	return scatteredKey(uint64(n)*growthWriters + uint64(writer))
}

// scatteredKey returns the ith of a sequence of 16-byte keys that are spread evenly over the key
// space. The keys are distinct, because the multiplier is odd.
func scatteredKey(i uint64) []byte { return fmt.Appendf(nil, "%016x", i*0x9e3779b97f4a7c15) }
