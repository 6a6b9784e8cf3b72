package faults

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/nemesis"
)

// RunOptions configure a Run.
type RunOptions struct {
	Seed      uint64        // seeds the faults and the clients' choices
	Duration  time.Duration // total time during which faults are injected
	Steps     int           // maximum number of steps; 0: unlimited
	Round     time.Duration // time after which histories are checked and dropped; 10 s if 0
	Unit      time.Duration // the nemesis' unit of time; 150 ms if 0
	Faults    []nemesis.Fault
	Workloads []Workload    // nil: all
	Clients   int           // see LoadOptions
	Rest      time.Duration // see LoadOptions
	Leases    bool          // see LoadOptions

	// MaxWait is the longest time that a client may go without a response during a fault that
	// spares it (see nemesis.Fault.Spares). Watchers also get historyGrace. 0 means no limit, for
	// busy machines.
	MaxWait time.Duration

	// MaxHeap is the maximum size of the heap after a round, in bytes. 0: unlimited.
	MaxHeap uint64
}

// Run runs clients while faults are injected, and checks the clients' histories. If it fails the
// test, it logs how to repeat it.
func Run(t testing.TB, c Cluster, o RunOptions) {
	t.Helper()
	if o.Faults == nil {
		o.Faults = nemesis.All()
	}
	if o.Round == 0 {
		o.Round = 10 * time.Second
	}
	if o.Unit == 0 {
		o.Unit = 150 * time.Millisecond
	}

	r := &run{t: t, cluster: c, options: o, start: time.Now(), lastProgress: time.Now(), operations: map[string]int{}}
	possible := nemesis.Possible(c, o.Faults)
	if len(possible) == 0 {
		t.Fatal("the cluster can have none of these faults")
	}
	r.schedule = nemesis.NewSchedule(o.Seed, possible)
	r.nemesis = &nemesis.Nemesis{System: c, Unit: o.Unit, Log: r.log, Wrong: t.Errorf}
	defer r.report()

	for r.more() {
		r.round()
	}
}

// run is the state of a Run.
type run struct {
	t            testing.TB
	cluster      Cluster
	options      RunOptions
	schedule     *nemesis.Schedule
	nemesis      *nemesis.Nemesis
	start        time.Time
	lastProgress time.Time // when progress was last logged

	rounds, steps int
	operations    map[string]int // successful operations, by workload
	tally         Tally
	heap          uint64        // largest heap size after a round
	wait          time.Duration // longest wait of a client during a fault that spares it
	roundLog      []string      // log of the current round
}

func (r *run) log(format string, args ...any) {
	r.roundLog = append(r.roundLog,
		fmt.Sprintf("%8v ", time.Since(r.start).Round(time.Millisecond))+fmt.Sprintf(format, args...))
}

// more reports whether to inject another fault.
func (r *run) more() bool {
	o := r.options
	return !r.t.Failed() && time.Since(r.start) < o.Duration && (o.Steps == 0 || r.steps < o.Steps)
}

// round runs one round. The cluster is healthy before and after it.
func (r *run) round() {
	r.rounds++
	r.roundLog = nil
	r.log("round %d", r.rounds)

	load := Begin(r.t, r.cluster, LoadOptions{
		Seed:      r.options.Seed + uint64(r.rounds),
		Workloads: r.options.Workloads,
		Clients:   r.options.Clients,
		Prefix:    fmt.Sprintf("round %d/", r.rounds),
		Tally:     &r.tally,
		Rest:      r.options.Rest,
		Leases:    r.options.Leases,
	})
	defer load.Stop()

	load.Await(5 * len(load.parts))
	r.injectFaults(load)
	load.End()

	for workload, n := range load.Operations() {
		r.operations[workload] += n
	}
	r.measureHeap()
	r.logProgress()
}

// injectFaults applies the steps of one round. A long step extends the round, but not the run.
func (r *run) injectFaults(load *Load) {
	runCtx, cancelRun := context.WithDeadline(load.working, r.start.Add(r.options.Duration))
	defer cancelRun()
	roundCtx, cancelRound := context.WithTimeout(runCtx, r.options.Round)
	defer cancelRound()
	for roundCtx.Err() == nil && r.more() {
		if s := r.schedule.Next(); s.Long() {
			r.step(runCtx, load, s)
		} else {
			r.step(roundCtx, load, s)
		}
	}
}

// step injects the faults of one step and heals them. If the faults spare some clients, it holds
// them for longer than MaxWait, so that a client without service is detected.
func (r *run) step(ctx context.Context, load *Load, s nemesis.Step) {
	r.steps++
	limit := r.options.MaxWait
	if limit == 0 || s.Spares() == nemesis.NoClients {
		r.nemesis.Do(ctx, s)
		return
	}

	longestAllowed := limit + historyGrace(s.Spares())
	s.Hold = max(s.Hold, 1+int(longestAllowed/r.options.Unit))
	load.availability.reset(s.Lossy())
	r.nemesis.Do(ctx, s)

	longest, err := load.availability.check(s.Spares(), limit)
	r.wait = max(r.wait, longest)
	if err != nil {
		load.failf("%s: %v", s, err)
	}
}

// measureHeap checks the size of the heap after a round, when its history is garbage.
func (r *run) measureHeap() {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	r.heap = max(r.heap, m.HeapAlloc)
	if r.options.MaxHeap > 0 && m.HeapAlloc > r.options.MaxHeap {
		r.t.Errorf("the heap is %d MB after round %d, and shall be %d",
			m.HeapAlloc>>20, r.rounds, r.options.MaxHeap>>20)
	}
}

// logProgress logs a summary, at most once a minute.
func (r *run) logProgress() {
	if time.Since(r.lastProgress) < time.Minute {
		return
	}
	r.lastProgress = time.Now()
	r.t.Logf("%v: %s", time.Since(r.start).Round(time.Second), r.summary())
}

func (r *run) summary() string {
	return fmt.Sprintf("seed %d: %d rounds, %d steps, operations %v, heap up to %d MB, waits up to %v",
		r.options.Seed, r.rounds, r.steps, r.operations, r.heap>>20, r.wait.Round(time.Millisecond))
}

// report logs a summary, and after a failure the log of the last round.
func (r *run) report() {
	r.t.Helper()
	r.t.Logf("%s\n%s%s", r.summary(), r.tally.String(), r.nemesis.Report())
	if r.t.Failed() {
		r.t.Logf("the last round:\n%s", strings.Join(r.roundLog, "\n"))
	}
	logRepeatCommand(r.t, r.options.Seed, r.options.Duration)
}
