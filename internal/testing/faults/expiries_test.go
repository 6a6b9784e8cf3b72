package faults_test

import (
	"context"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/testing/faults"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// Keys expire neither early nor never under all faults, while the members' clocks jump by up to an
// hour. The clients' clock is then wrong too, compared with the cluster's.
func TestExpiriesWithWrongClocks(t *testing.T) {
	t.Parallel()
	testmode.OnlyFull(t)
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
				members := c.Members()
				c.SetClock(members[rnd.IntN(len(members))], time.Duration(rnd.IntN(7200)-3600)*time.Second)
			}
		})

		faults.Run(t, c, faults.RunOptions{
			Seed:      seed,
			Duration:  faults.Duration(20 * time.Second),
			Workloads: []faults.Workload{faults.Expiries},
			Faults:    chosen(),
			Rest:      rest,
		})
	})
}
