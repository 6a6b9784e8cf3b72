package main

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// overloadKeys keeps the live data small, so that the capacity does not fall while it grows.
	overloadKeys = 1000
	putDeadline  = time.Second
	// maxStartLag is how far the generator may fall behind. It skips later calls, and reports them as
	// not offered. Otherwise it would soon start only calls whose deadlines have passed.
	maxStartLag = putDeadline / 10
	// samplesPerPhase is the resolution of the plot.
	samplesPerPhase = 10
)

var (
	// loadFactors are the offered loads of the phases, as multiples of the capacity.
	loadFactors = []float64{0.5, 1.5, 3, 0.5}
	// saturatingCallers are the closed loops among which measureCapacity chooses.
	saturatingCallers = []int{64, 256, 1024, 4096}
)

// putFunc writes a key. It is safe for concurrent use.
type putFunc func(ctx context.Context, key, value []byte) error

// randomPut returns a call that writes an incompressible value to a random key.
func randomPut(put putFunc, valueBytes int) func(context.Context) error {
	return func(ctx context.Context) error {
		from := rand.N(len(noise) - valueBytes)
		return put(ctx, appendKey(nil, rand.N(overloadKeys)), noise[from:from+valueBytes])
	}
}

// capacity is the throughput of a saturated system.
type capacity struct {
	Callers       int     `json:"callers"`
	PutsPerSecond float64 `json:"puts_per_second"`
}

// measureCapacity finds the fastest number of callers in a closed loop, which also warms the system
// up. It then measures that number again, because the best of several noisy rates is too high.
func measureCapacity(call func(context.Context) error, period time.Duration) (capacity, error) {
	run := func(callers int, d time.Duration) burst {
		workers := make([]*worker, callers)
		for i := range workers {
			workers[i] = new(worker)
		}
		return repeatFor(d, func(*worker) error {
			ctx, cancel := context.WithTimeout(context.Background(), putTimeout)
			defer cancel()
			return call(ctx)
		}, workers)
	}

	best := capacity{Callers: saturatingCallers[0]}
	for _, callers := range saturatingCallers {
		if rate := run(callers, period/2).rate(); rate > best.PutsPerSecond {
			best = capacity{callers, rate}
		}
	}

	b := run(best.Callers, 3*period)
	if b.ops == 0 {
		return best, fmt.Errorf("no put succeeded: %w", b.lastError)
	}
	return capacity{best.Callers, b.rate()}, nil
}

// ramp is an open load that goes through loadFactors without a pause.
type ramp struct {
	Capacity float64       // calls per second
	Phase    time.Duration // the duration of each load factor
	Seed     uint64
}

// arrivals iterates over the times at which calls are due, since the start of the ramp. They are a
// Poisson process, and do not depend on how the system or the generator keeps up.
func (r ramp) arrivals(yield func(time.Duration) bool) {
	random := rand.New(rand.NewPCG(r.Seed, 0))
	for i, factor := range loadFactors {
		gap := func() time.Duration {
			return time.Duration(random.ExpFloat64() / (factor * r.Capacity) * float64(time.Second))
		}
		begin := time.Duration(i) * r.Phase
		for due := begin + gap(); due < begin+r.Phase; due += gap() {
			if !yield(due) {
				return
			}
		}
	}
}

func (r ramp) offer(call func(context.Context) error) []phaseResult {
	return offer(r.arrivals, r.Phase, call)
}

// offer starts a call at each arrival, and waits for all of them. A call's latency and deadline count
// from the time at which it was due, so a late generator hides no delay (coordinated omission).
func offer(arrivals iter.Seq[time.Duration], phase time.Duration, call func(context.Context) error) []phaseResult {
	record, begun := newRampRecord(phase), time.Now()
	callers := newPool(func(due time.Duration) {
		ctx, cancel := context.WithDeadline(context.Background(), begun.Add(due+putDeadline))
		defer cancel()
		err := call(ctx)
		record.add(due, time.Since(begun), err)
	})

	for due := range arrivals {
		lag := time.Since(begun) - due
		if lag > maxStartLag {
			record.skip(due)
			continue
		}
		time.Sleep(-lag)
		callers.start(due)
	}

	callers.close()
	return record.results()
}

// pool runs calls on as many goroutines as they need. It reuses them, as a server does with those of
// its connections, because growing a new stack costs about as much CPU time as a call.
type pool struct {
	call    func(due time.Duration)
	next    chan time.Duration
	idle    atomic.Int64
	running sync.WaitGroup
}

// maxIdle bounds the goroutines that wait for a call. The garbage collector would scan and shrink the
// stacks of all that a peak has left behind.
const maxIdle = 1024

func newPool(call func(due time.Duration)) *pool {
	return &pool{call: call, next: make(chan time.Duration)}
}

// start never blocks.
func (p *pool) start(due time.Duration) {
	select {
	case p.next <- due:
	default:
		p.running.Go(func() {
			for ok := true; ok; due, ok = p.await() {
				p.call(due)
			}
		})
	}
}

// await returns the next call. ok is false if the goroutine is no longer needed.
func (p *pool) await() (due time.Duration, ok bool) {
	defer p.idle.Add(-1)
	if p.idle.Add(1) <= maxIdle {
		due, ok = <-p.next
	}
	return due, ok
}

// close waits for all calls.
func (p *pool) close() {
	close(p.next)
	p.running.Wait()
}

// phaseResult describes the calls that were due in one phase of a ramp.
type phaseResult struct {
	Load    float64 `json:"load"` // as a multiple of the capacity
	Seconds float64 `json:"seconds"`
	Due     int     `json:"due"`
	Offered int     `json:"offered"` // see maxStartLag
	Failed  int     `json:"failed"`  // offered, and returned an error or missed the deadline
	// Goodput is the successful calls per second in each of samplesPerPhase intervals. They count when
	// they end, so some were due in the previous phase.
	Goodput []float64 `json:"goodput"`
	Latency latencies `json:"latency"` // of successful calls
	// OverrunSeconds is the longest time by which a call returned after its deadline.
	OverrunSeconds float64 `json:"overrun_seconds"`
	// LastFailureSeconds is the time from the start of the phase until the last failed call was due.
	LastFailureSeconds float64 `json:"last_failure_seconds"`
	LastError          string  `json:"last_error,omitempty"`
}

// rampRecord summarizes calls in constant memory. It is safe for concurrent use.
type rampRecord struct {
	phase time.Duration

	mu        sync.Mutex
	phases    []phaseResult
	latency   []histogram
	lastError []error
}

func newRampRecord(phase time.Duration) *rampRecord {
	n := len(loadFactors)
	r := &rampRecord{phase: phase, latency: make([]histogram, n), lastError: make([]error, n)}
	for _, factor := range loadFactors {
		r.phases = append(r.phases, phaseResult{
			Load:    factor,
			Seconds: phase.Seconds(),
			Goodput: make([]float64, samplesPerPhase),
		})
	}
	return r
}

var errTooLate = errors.New("succeeded after its deadline")

// skip records a call that the generator did not start.
func (r *rampRecord) skip(due time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.phases[due/r.phase].Due++
}

// add records a finished call. Its times count from the start of the ramp.
func (r *rampRecord) add(due, ended time.Duration, err error) {
	took, i := ended-due, due/r.phase
	if err == nil && took > putDeadline {
		err = errTooLate
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	p := &r.phases[i]
	p.Due++
	p.Offered++

	if err != nil {
		p.Failed++
		p.OverrunSeconds = max(p.OverrunSeconds, (took - putDeadline).Seconds())
		p.LastFailureSeconds = max(p.LastFailureSeconds, (due % r.phase).Seconds())
		r.lastError[i] = err
		return
	}

	r.latency[i].add(took)
	if sample := int(ended * samplesPerPhase / r.phase); sample < len(r.phases)*samplesPerPhase {
		r.phases[sample/samplesPerPhase].Goodput[sample%samplesPerPhase] += samplesPerPhase / r.phase.Seconds()
	}
}

// results must be called after the last call of add.
func (r *rampRecord) results() []phaseResult {
	for i := range r.phases {
		r.phases[i].Latency = r.latency[i].latencies()
		if err := r.lastError[i]; err != nil {
			r.phases[i].LastError = err.Error()
		}
	}
	return r.phases
}
