package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
)

// growthResult is what puts and gets took while a cluster grew by growthStep, to a number of keys. The puts never pause, so each step is
// charged with the compactions that the one before has left, and leaves about as many.
type growthResult struct {
	System string    `json:"system,omitempty"` // empty in older results: skiff
	Keys   int       `json:"keys"`
	Puts   latencies `json:"puts"`
	Gets   latencies `json:"gets"`
	Errors int       `json:"errors,omitempty"` // failed calls, not included in other fields
}

type latencies struct {
	OpsPerSecond float64 `json:"ops_per_second"`
	P50Micros    float64 `json:"p50_micros"`
	P99Micros    float64 `json:"p99_micros"`
	P999Micros   float64 `json:"p999_micros"`
	MaxMicros    float64 `json:"max_micros"`
}

const (
	growthStep    = 1_000_000 // keys for each result; four times what starts a compaction of level 0
	growthWriters = 256
	growthReaders = 16
	growthTries   = 5 // failed calls in a row, of one caller, that end the measurement
)

func compareGrowth(ctx context.Context, c config) (all []growthResult, err error) {
	names := c.systems
	if len(names) == len(systems) { // none was selected
		names = []string{"skiff", "dragonboat"}
	}
	for _, name := range names {
		progress("growth: %s", name)
		var results []growthResult
		if err := measureInProcess(ctx, c, "growth", name, &results); err != nil {
			return all, fmt.Errorf("%s: %w", name, err)
		}
		for i := range results {
			results[i].System = name
		}
		all = append(all, results...)
	}
	return all, nil
}

// growing is a cluster to which writers add keys while readers read them.
type growing struct {
	keys int // when to stop
	// written is the number of keys of each writer. Readers only choose among these.
	written [growthWriters]atomic.Int64
	over    atomic.Bool

	mu         sync.Mutex // guards all below
	present    int        // keys of all writers
	begun      time.Time  // the current step
	puts, gets histogram
	failed     int
	results    []growthResult
}

// grow measures puts of new keys and linearizable gets of existing ones at all members.
func grow(c config, cluster *cluster) (any, error) {
	g := &growing{keys: c.growth}
	if err := g.writeFirst(cluster.leader); err != nil {
		return nil, err
	}
	stop, err := startProfile(c.profile)
	if err != nil {
		return nil, err
	}
	defer stop()
	g.begun = time.Now()
	members := cluster.members()
	errs := make([]error, growthWriters+growthReaders)
	var running sync.WaitGroup
	for i := range errs {
		do := g.write
		if i >= growthWriters {
			do = g.read
		}
		running.Go(func() {
			w := newWorker(uint64(i))
			errs[i] = g.repeat(func() error { return do(members[i%len(members)], w, i) })
		})
	}
	running.Wait()
	return g.results, cmp.Or(errs...)
}

// repeat calls until the measurement is over. A call that fails is counted: a system that stands still for some time, or elects
// another leader, is still measured. One that does not recover, or has lost a key, ends the measurement.
func (g *growing) repeat(call func() error) error {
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

// writeFirst writes the first key of each writer, so that readers always find one.
func (g *growing) writeFirst(c client) error {
	w := newWorker(0)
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

func (g *growing) write(c client, w *worker, writer int) error {
	begun := time.Now()
	if err := c.put(growthKey(writer, g.written[writer].Load()), w.value()); err != nil {
		return fmt.Errorf("put a new key: %w", err)
	}
	took := time.Since(begun)
	g.written[writer].Add(1)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.present >= g.keys {
		return nil // this put ended after the last step
	}
	g.present++
	g.puts.add(took)
	if g.present%growthStep == 0 || g.present == g.keys {
		g.endStep()
	}
	return nil
}

func (g *growing) read(c client, w *worker, _ int) error {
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

// endStep stores the result of a step, and begins the next one. The caller holds mu.
func (g *growing) endStep() {
	elapsed := time.Since(g.begun)
	r := growthResult{Keys: g.present, Puts: g.puts.latencies(elapsed), Gets: g.gets.latencies(elapsed), Errors: g.failed}
	g.results = append(g.results, r)
	g.begun, g.puts, g.gets, g.failed = time.Now(), histogram{}, histogram{}, 0
	if g.present >= g.keys {
		g.over.Store(true)
	}
	progress("growth: %d keys, %.0f puts/s with p99 %.0f ms, %.0f gets/s with p99 %.0f ms",
		r.Keys, r.Puts.OpsPerSecond, r.Puts.P99Micros/1e3, r.Gets.OpsPerSecond, r.Gets.P99Micros/1e3)
}

func (h *histogram) latencies(elapsed time.Duration) latencies {
	return latencies{
		OpsPerSecond: float64(h.n) / elapsed.Seconds(),
		P50Micros:    micros(h.quantile(0.5)),
		P99Micros:    micros(h.quantile(0.99)),
		P999Micros:   micros(h.quantile(0.999)),
		MaxMicros:    micros(h.longest),
	}
}

// growthKey returns the nth key of a writer. Keys have 16 bytes, and no two are the same, because
// the multiplier is odd. They arrive in random order, so that each compaction has to merge them.
func growthKey(writer int, n int64) []byte {
	return fmt.Appendf(nil, "%016x", (uint64(n)*growthWriters+uint64(writer))*0x9e3779b97f4a7c15)
}

func printGrowth(t io.Writer, r results) {
	if len(r.Growth) == 0 {
		return
	}
	fmt.Fprintln(t, "\ngrowth\tkeys\tputs/s\tp50 ms\tp99 ms\tp99.9 ms\tlongest\tgets/s\tp50 ms\tp99 ms\tp99.9 ms\tlongest\terrors\t")
	for _, g := range r.Growth {
		fmt.Fprintf(t, "%s\t%d\t", cmp.Or(g.System, "skiff"), g.Keys)
		for _, l := range []latencies{g.Puts, g.Gets} {
			fmt.Fprintf(t, "%.0f\t%.1f\t%.1f\t%.1f\t%.1f\t", l.OpsPerSecond, l.P50Micros/1e3, l.P99Micros/1e3, l.P999Micros/1e3, l.MaxMicros/1e3)
		}
		fmt.Fprintf(t, "%d\t\n", g.Errors)
	}
}
