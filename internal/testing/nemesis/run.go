package nemesis

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// Nemesis applies steps to a system, one after the other.
type Nemesis struct {
	System System
	Unit   time.Duration // unit of a step's Hold, for example a heartbeat timeout
	Log    func(format string, args ...any)
	Wrong  func(format string, args ...any) // fails the test

	recoveries map[string][]time.Duration
}

// Run applies the steps of a schedule until ctx is done, and then completes the current step. It
// returns the number of steps.
func (n *Nemesis) Run(ctx context.Context, s *Schedule) (steps int) {
	for ; ctx.Err() == nil; steps++ {
		n.Do(ctx, s.Next())
	}
	return steps
}

// Do injects the faults of a step, heals them after step.Hold, and waits until all nodes have
// recovered. If ctx is done, it still injects the faults in full, but does not hold them.
func (n *Nemesis) Do(ctx context.Context, step Step) {
	n.Log("%s", step)
	ends := n.begin(ctx, step)
	n.hold(ctx, step.Hold)

	ended := time.Now()
	for _, end := range ends[:OnClients] {
		if end != nil {
			end()
		}
	}
	for _, i := range n.System.Members() {
		n.System.Settle(i)
	}
	n.recovered(step, time.Since(ended))

	if leave := ends[OnClients]; leave != nil {
		leave()
	}
}

// begin injects the faults of a step, and returns the functions that heal them, indexed by kind.
func (n *Nemesis) begin(ctx context.Context, step Step) (ends [kinds]func()) {
	for i, f := range step.Faults {
		ends[f.Kind] = f.Begin(&Scene{
			System: n.System,
			Rand:   rand.New(rand.NewPCG(step.seeds[i], 0)),
			Unit:   n.Unit,
			Wait:   func(units int) { time.Sleep(time.Duration(units) * n.Unit) },
			Hold:   func(units int) { n.hold(ctx, units) },
			Log:    n.Log,
			Wrong:  n.Wrong,
		})
	}
	return ends
}

func (n *Nemesis) hold(ctx context.Context, units int) {
	syncutil.Sleep(ctx, time.Duration(units)*n.Unit)
}

func (n *Nemesis) recovered(s Step, after time.Duration) {
	n.Log("%d: recovered after %v", s.Number, after.Round(time.Millisecond))
	name := "combined"
	if len(s.Faults) == 1 {
		name = s.Faults[0].Name
	}
	if n.recoveries == nil {
		n.recoveries = map[string][]time.Duration{}
	}
	n.recoveries[name] = append(n.recoveries[name], after)
}

// Report returns a table that shows, for each fault, how often it was injected alone and how long
// it then took until all nodes served linearizable reads again. Steps with several faults share one
// row.
func (n *Nemesis) Report() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%-36s %6s %10s %10s\n", "fault", "times", "median", "longest")
	for _, name := range slices.SortedFunc(maps.Keys(n.recoveries), cmp.Compare) {
		took := slices.Sorted(slices.Values(n.recoveries[name]))
		fmt.Fprintf(&b, "%-36s %6d %10v %10v\n", name, len(took),
			took[len(took)/2].Round(time.Millisecond), took[len(took)-1].Round(time.Millisecond))
	}
	return b.String()
}
