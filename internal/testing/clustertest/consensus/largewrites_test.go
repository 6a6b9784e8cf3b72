package consensus_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// burstSize is the number of writes in a burst. No two of them fit into one AppendEntries.
const burstSize = 12

func burstKey(n int) []byte   { return fmt.Append(nil, "key", n) }
func burstValue(n int) []byte { return append(payload.Incompressible(600<<10-1), byte(n)) }

// startBurst starts concurrent large puts. wait returns the result of each.
func startBurst(t *testing.T, db *skiff.DB) (wait func() []error) {
	t.Helper()
	clustertest.MustPut(t, db, "k", string(burstValue(0))) // opens the session for large writes
	time.Sleep(2 * time.Second)                            // they are throttled for a second after a small command
	var running sync.WaitGroup
	errs := make([]error, burstSize)
	for n := range errs {
		running.Go(func() { errs[n] = db.Put(burstKey(n), burstValue(n), nil) })
	}
	return func() []error { running.Wait(); return errs }
}

// No part of a burst may wait for raft's next periodic AppendEntries, which is due after 100 ms or
// more.
func TestLargeWritesDoNotWaitForTimer(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const limit = 50 * time.Millisecond
		c := skifftest.New(t, 3, productionTiming)
		c.SetLinks(skifftest.Link{Delay: 100 * time.Microsecond})
		wait, begun := startBurst(t, c.DB(c.WaitLeader())), time.Now()
		require.NoError(t, errors.Join(wait()...))
		if got := time.Since(begun); got > limit {
			t.Errorf("%d puts took %v, want at most %v", burstSize, got, limit)
		}
	})
}

// A fault strikes when the followers have only some parts of a split request. All members end up
// with the same data, which includes each acknowledged write.
func TestFaultDuringLargeWrites(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, fault := range map[string]func(c *skifftest.Cluster, leader, follower int) (undo func()){
		"the leader is killed":   func(c *skifftest.Cluster, l, _ int) func() { c.Kill(l); return func() { c.Restart(l) } },
		"the leader stops":       func(c *skifftest.Cluster, l, _ int) func() { c.Stop(l); return func() { c.Restart(l) } },
		"the leader is isolated": func(c *skifftest.Cluster, l, _ int) func() { c.Partition([]int{l}); return c.Heal },
		"a follower is killed":   func(c *skifftest.Cluster, _, f int) func() { c.Kill(f); return func() { c.Restart(f) } },
		"a follower is paused":   func(c *skifftest.Cluster, _, f int) func() { c.Pause(f); return func() { c.Resume(f) } },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := skifftest.New(t, 3, productionTiming)
				leader := c.WaitLeader()
				c.SetLinks(skifftest.Link{Delay: time.Millisecond, Bandwidth: 10 << 20})

				wait := startBurst(t, c.DB(leader))
				time.Sleep(350 * time.Millisecond) // half of the burst has crossed the links
				undo := fault(c, leader, (leader+1)%3)
				time.Sleep(3 * time.Second)
				undo()

				errs := wait()
				c.WaitReady()
				c.WantSame()

				if !slices.Contains(errs, nil) {
					t.Fatalf("got %v, want at least one acknowledged write", errs)
				}
				for n, putErr := range errs {
					if got, err := c.DB(leader).Get(burstKey(n), nil); putErr == nil && !bytes.Equal(got, burstValue(n)) {
						t.Errorf("write %d was acknowledged: got %d bytes and %v, want its value", n, len(got), err)
					}
				}
			})
		})
	}
}
