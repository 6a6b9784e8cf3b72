package main

import (
	"context"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
)

var testRamp = ramp{Capacity: 100, Phase: 10 * time.Second, Seed: 1}

// fifoServer serves 100 calls per second in order, including those whose callers have left.
func fifoServer() func(context.Context) error {
	free := make(chan time.Time, 1)
	free <- time.Now()
	return func(ctx context.Context) error {
		done := time.Now().Add(max(time.Until(<-free), 0) + 10*ms)
		free <- done
		select {
		case <-time.After(time.Until(done)):
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func TestMeasureCapacity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slots := make(chan struct{}, 1000) // saturated by 1,000 callers
		got, err := measureCapacity(func(context.Context) error {
			slots <- struct{}{}
			defer func() { <-slots }()
			time.Sleep(100 * ms)
			return nil
		}, 2*time.Second)
		if err != nil || got.Callers < 1000 || math.Abs(got.PutsPerSecond-10_000) > 200 {
			t.Errorf("got %+v, %v; want 10,000 per second", got, err)
		}
	})
}

// The load does not slow down with the system, so it shows the collapse of a FIFO queue.
func TestRampIsOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		phases := testRamp.offer(fifoServer())
		for _, p := range phases {
			if want := 1000 * p.Load; p.Offered != p.Due || math.Abs(float64(p.Offered)-want) > want/10 || p.OverrunSeconds != 0 {
				t.Errorf("got %+v, want about %v calls that return in time", p, want)
			}
		}
		if p := phases[0]; p.Failed != 0 || math.Abs(p.goodput()-float64(p.Due)/10) > 1 || p.Latency.P50Micros > 20_000 {
			t.Errorf("before the overload: got %+v, want all calls to succeed", p)
		}
		if p := phases[3]; p.goodput() != 0 || p.LastFailureSeconds < 9 {
			t.Errorf("after the overload: got %+v, want all calls to fail", p)
		}
	})
}

func TestLateSuccessIsAFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := testRamp.offer(func(context.Context) error { time.Sleep(3 * time.Second); return nil })[0]
		if p.Failed != p.Due || p.goodput() != 0 || p.OverrunSeconds != 2 {
			t.Errorf("got %+v, want only failures, 2 s after the deadline", p)
		}
	})
}

// After a pause, the generator skips the calls that are too late, and the others keep their deadlines.
func TestPausedGenerator(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		arrivals := func(yield func(time.Duration) bool) {
			time.Sleep(time.Second)
			_ = yield(0) && yield(950*ms)
		}
		var left time.Duration
		p := offer(arrivals, testRamp.Phase, func(ctx context.Context) error {
			deadline, _ := ctx.Deadline()
			left = time.Until(deadline)
			return nil
		})[0]

		if p.Due != 2 || p.Offered != 1 {
			t.Errorf("%d calls were due and %d offered, want 2 and 1: the first is skipped", p.Due, p.Offered)
		}
		if !p.fellBehind() {
			t.Errorf("fellBehind is false for %+v, want true", p)
		}

		// The second call is due at 950 ms, and is sent at 1 s.
		if p.Latency.MaxMicros != 50_000 {
			t.Errorf("the longest latency is %v µs, want 50000", p.Latency.MaxMicros)
		}
		if left != 950*ms {
			t.Errorf("the call had %v until its deadline, want 950ms", left)
		}
	})
}

// steadyOverload returns a run with a capacity of 1,000, and a constant goodput under overload.
func steadyOverload(system string, valueBytes int, goodput float64) overloadResult {
	o := overloadResult{System: system, ValueBytes: valueBytes, Capacity: capacity{64, 1000}, MemberPeakBytes: 2e8}
	for _, factor := range loadFactors {
		calls := int(10_000 * factor)
		o.Phases = append(o.Phases, phaseResult{
			Load:    factor,
			Seconds: 10,
			Due:     calls,
			Offered: calls,
			Latency: latencies{P50Micros: 1000, P99Micros: 2000},
			Goodput: slices.Repeat([]float64{min(1000*factor, goodput)}, samplesPerPhase),
		})
	}
	return o
}

func overloadSample() results {
	return results{Runs: []runInfo{{Part: "overload"}}, Overload: []overloadResult{
		steadyOverload("skiff", 1<<10, 800), steadyOverload("skiff", 16<<10, 900), steadyOverload("etcd", 16<<10, 100),
	}}
}

func TestOverloadReport(t *testing.T) {
	r := overloadSample()
	if text := report(r); strings.Contains(text, "fell behind") {
		t.Errorf("the report blames a generator that kept up:\n%s", text)
	}
	r.Overload[0].Phases[2].Offered = 20_000
	text := strings.Join(strings.Fields(report(r)), " ")
	for _, want := range []string{
		"| 1 KiB | Skiff | 3 | 2.00 † | 0.80 | 800 | 1.00 ms | 2.00 ms |",
		"| 16 KiB | etcd | 1,000 | 64 | 200 MB |",
		"† The load generator fell behind",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("the report lacks %q", want)
		}
	}
}

// An empty quotation waits for its part, which can be published without the others.
func TestPublishOverload(t *testing.T) {
	root := t.TempDir()
	dir, page := filepath.Join(root, "bench", "results"), filepath.Join(root, "docs", "results.md")
	require.NoError(t, os.MkdirAll(dir, 0o755))
	require.NoError(t, os.MkdirAll(filepath.Dir(page), 0o755))
	require.NoError(t, os.WriteFile(filepath.Join(root, "README.md"), []byte("<!-- bench:large -->\n<!-- /bench -->\n"), 0o644))
	require.NoError(t, os.WriteFile(page, []byte("<!-- bench:overload -->\n<!-- /bench -->\n"), 0o644))
	require.NoError(t, overloadSample().save(dir, "overload"))
	require.NoError(t, publish(root))
	const plot = "../bench/results/overload-16-kib.svg"
	if text := readFile(t, page); !strings.Contains(text, "]("+plot+")") {
		t.Errorf("the page does not link to %s:\n%s", plot, text)
	}
	if !strings.Contains(readFile(t, filepath.Join(root, "docs", plot)), "<svg") {
		t.Errorf("%s is no SVG file", plot)
	}
}
