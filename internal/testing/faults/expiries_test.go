package faults_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/testing/faults"
	"github.com/skiffdb/skiff/internal/testing/nemesis"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// Keys expire neither early nor never, while the members' clocks jump by up to an hour. The clients'
// clock is then wrong too, compared with the cluster's.
//
// A node that leads first after its start must trust the cluster's clock. So most clocks jump only
// under faults that restart no node.
func TestExpiriesWithWrongClocks(t *testing.T) {
	t.Parallel()
	testmode.OnlyFull(t)
	restarts := func(f nemesis.Fault) bool {
		return f.Kind != nemesis.OnNetwork && f.Kind != nemesis.OnLeadership && !strings.HasPrefix(f.Name, "pause")
	}

	t.Run("all clocks jump", func(t *testing.T) {
		t.Parallel()
		runExpiries(t, slices.DeleteFunc(chosen(), restarts), func(members []int, rnd *rand.Rand) (int, time.Duration) {
			return members[rnd.IntN(len(members))], time.Duration(rnd.IntN(7200)-3600) * time.Second
		})
	})
	t.Run("one clock jumps under all faults", func(t *testing.T) {
		t.Parallel()
		runExpiries(t, chosen(), func(members []int, rnd *rand.Rand) (int, time.Duration) {
			oldest := members[0] // it changes only when a fault has replaced that member
			return oldest, time.Duration(rnd.IntN(7200)-3600) * time.Second
		})
	})
}

// runExpiries runs the workload of expiries. Every 300 ms, jump chooses a member and its clock's offset.
func runExpiries(t *testing.T, among []nemesis.Fault, jump func(members []int, rnd *rand.Rand) (int, time.Duration)) {
	synctest.Test(t, func(t *testing.T) {
		seed := faults.Seed()
		c := newBubbleCluster(t, seed)

		ctx, cancel := context.WithCancel(t.Context())
		var clocks sync.WaitGroup
		defer clocks.Wait()
		defer cancel()
		clocks.Go(func() {
			rnd := rand.New(rand.NewPCG(seed, 0))
			for range syncutil.Every(ctx, 300*time.Millisecond) {
				c.SetClock(jump(c.Members(), rnd))
			}
		})

		faults.Run(t, c, faults.RunOptions{
			Seed:      seed,
			Duration:  faults.Duration(20 * time.Second),
			Workloads: []faults.Workload{faults.Expiries},
			Faults:    among,
			Rest:      rest,
		})
	})
}
