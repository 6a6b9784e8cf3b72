package lock_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/skifftest"
)

// A caller holds a permit exactly if fewer callers are ahead of it than the smallest limit among them
// and itself. Holders and waiters leave in any order, and several at once.
func TestSemaphoreMatchesModel(t *testing.T) {
	const settleTime = 100 * time.Millisecond // of simulated time
	for seed, limits := range [][]int{{1}, {3}, {1, 2, 5}, {2, 6, 6, 6, 6}} {
		t.Run(fmt.Sprint("limits ", limits), func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				db := skifftest.New(t, 1).DB(0)
				clustertest.MustPut(t, db, "ready", "")
				random := rand.New(rand.NewPCG(1, uint64(seed)))
				var queue []*caller
				defer func() { leaveAll(queue) }()

				for round := range 25 {
					for len(queue) < 1+round%5*4 {
						queue = append(queue, join(t, db, limits[random.IntN(len(limits))]))
						time.Sleep(settleTime) // fixes the order of the queue
					}
					wantHolders(t, queue)

					var left []*caller
					for range min(1+random.IntN(6), len(queue)) {
						i := random.IntN(1 + random.IntN(len(queue))) // mostly near the head
						queue[i].cancel()
						left, queue = append(left, queue[i]), slices.Delete(queue, i, i+1)
					}

					leaveAll(left)
					time.Sleep(settleTime)
					wantHolders(t, queue)
				}
			})
		})
	}
}

// caller takes a permit, and keeps it until cancel is called.
type caller struct {
	limit  int
	holds  atomic.Bool
	cancel context.CancelFunc
	left   chan struct{}
}

func join(t *testing.T, db *skiff.DB, limit int) *caller {
	ctx, cancel := context.WithCancel(t.Context())
	c := &caller{limit: limit, cancel: cancel, left: make(chan struct{})}
	go func() {
		defer close(c.left)
		permit, err := lock.Take(ctx, db, "pool", lock.Options{Places: limit, TTL: time.Hour})
		if err != nil {
			return
		}

		c.holds.Store(true)
		<-ctx.Done()
		leave(t, permit)
	}()
	return c
}

func leaveAll(callers []*caller) {
	for _, c := range callers {
		c.cancel()
		<-c.left
	}
}

func wantHolders(t *testing.T, queue []*caller) {
	t.Helper()
	var limits []int
	for ahead, c := range queue {
		limits = append(limits, c.limit)
		if got, want := c.holds.Load(), ahead < slices.Min(limits); got != want {
			t.Fatalf("the last caller of the queue with the limits %v: holds a permit = %v, want %v", limits, got, want)
		}
	}
}
