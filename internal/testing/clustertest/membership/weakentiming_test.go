package membership_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// trio is a simulated cluster of three voters, with the roles that they have at the start.
type trio struct {
	*skifftest.Cluster
	t                       *testing.T
	leader, follower, other int
}

// simulateTrio runs a subtest on a fake clock. A round trip takes 2 ms.
func simulateTrio(t *testing.T, name string, test func(c trio)) {
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			c := skifftest.New(t, 3)
			c.SetLinks(skifftest.Link{Delay: time.Millisecond})
			leader := c.WaitLeader()

			test(trio{
				Cluster:  c,
				t:        t,
				leader:   leader,
				follower: (leader + 1) % 3,
				other:    (leader + 2) % 3,
			})
		})
	})
}

func (c trio) weaken(i int) {
	c.t.Helper()
	if err := c.Node(i).Weaken(contextFor(c.t, time.Minute), forever); err != nil {
		c.t.Errorf("node %d: %v", i, err)
	}
}

// wantLater checks the state of a node, once all elections are over.
func (c trio) wantLater(i int, want skiff.State) {
	c.t.Helper()
	time.Sleep(3 * time.Second)
	if got := c.Node(i).State(); got != want {
		c.t.Errorf("node %d is %s, want %s", i, got, want)
	}
}

// A node that knows no leader stays weakened when it hears from one that was elected earlier.
func TestWeakeningOutlastsEarlierElection(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	simulateTrio(t, "after a restart", func(c trio) {
		c.Stop(c.follower)
		c.Restart(c.follower)
		c.weaken(c.follower)
		c.wantLater(c.follower, skiff.StateWeakened)
	})

	simulateTrio(t, "after a crash of the leader", func(c trio) {
		c.Kill(c.leader)
		time.Sleep(time.Second) // the others elect a successor
		c.Restart(c.leader)
		c.weaken(c.leader)
		c.wantLater(c.leader, skiff.StateWeakened)
	})

	simulateTrio(t, "in a partition", func(c trio) {
		c.Partition([]int{c.leader, c.other}, []int{c.follower})
		time.Sleep(time.Second)
		c.weaken(c.follower)
		c.Heal()
		c.wantLater(c.follower, skiff.StateWeakened)
	})

	simulateTrio(t, "in a partition of the leader", func(c trio) {
		c.Partition([]int{c.leader}, []int{c.follower, c.other})
		require.NoError(c.t, c.Node(c.leader).Weaken(contextFor(c.t, time.Second), forever))
		time.Sleep(time.Second) // the others elect a successor
		c.Heal()
		c.wantLater(c.leader, skiff.StateWeakened)
	})

	simulateTrio(t, "in a partition that has deposed the leader", func(c trio) {
		c.Partition([]int{c.leader}, []int{c.follower, c.other})
		time.Sleep(time.Minute) // the others elect a successor, and their vote requests to it expire
		c.weaken(c.leader)
		c.Heal()
		c.wantLater(c.leader, skiff.StateWeakened)
	})
}

// Programs steer an election by weakening the other nodes, and rely on the election to end that.
func TestWeakeningEndsWithLaterElection(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	simulateTrio(t, "after a restart of all nodes", func(c trio) {
		for i := range 3 {
			c.Kill(i)
		}
		for _, i := range []int{c.follower, c.other} {
			c.Restart(i)
			c.weaken(i)
		}
		c.Restart(c.leader)
		c.wantLater(c.follower, skiff.StateFollower)
		c.wantLater(c.other, skiff.StateFollower)
	})

	simulateTrio(t, "during a failover", func(c trio) {
		c.Partition([]int{c.leader}, []int{c.follower}, []int{c.other})
		time.Sleep(time.Second)
		c.weaken(c.follower)
		c.Partition([]int{c.leader}, []int{c.follower, c.other})
		c.wantLater(c.follower, skiff.StateFollower)
	})

	simulateTrio(t, "that the lost leader wins", func(c trio) {
		c.Kill(c.other)
		c.Kill(c.leader)
		time.Sleep(time.Second)
		c.weaken(c.follower)
		c.Restart(c.leader)
		c.wantLater(c.follower, skiff.StateFollower)
	})

	simulateTrio(t, "that a partition hides", func(c trio) {
		c.Partition([]int{c.leader, c.other}, []int{c.follower})
		time.Sleep(time.Second)
		c.weaken(c.follower)
		require.NoError(c.t, c.Node(c.leader).TransferLeadership(contextFor(c.t, time.Minute), c.Address(c.other)))
		c.Heal()
		c.wantLater(c.follower, skiff.StateFollower)
	})
}

// Each case tries all moments of a transfer, which takes a few round trips.
func TestWeakenDuringTransfer(t *testing.T) {
	t.Parallel()
	step := testmode.Sample(6*time.Millisecond, time.Millisecond)
	for delay := time.Duration(0); delay <= 10*time.Millisecond; delay += step {
		// during runs first in the background, and second after the delay.
		during := func(first, second func()) {
			var background sync.WaitGroup
			background.Go(first)
			time.Sleep(delay)
			second()
			background.Wait()
		}

		simulateTrio(t, "of another Weaken/"+delay.String(), func(c trio) {
			during(func() { c.weaken(c.leader) }, func() { c.weaken(c.leader) })
			c.wantLater(c.leader, skiff.StateWeakened)
		})

		simulateTrio(t, "from the node/"+delay.String(), func(c trio) {
			transfer := func() { _ = c.Node(c.leader).TransferLeadership(contextFor(c.t, time.Minute), "") }
			during(transfer, func() { c.weaken(c.leader) })
			c.wantLater(c.leader, skiff.StateWeakened)
		})

		simulateTrio(t, "to the node/"+delay.String(), func(c trio) {
			during(func() { c.Transfer(c.other) }, func() { c.weaken(c.other) })
			time.Sleep(3 * time.Second)
			if c.Leader() == c.other {
				c.t.Error("the weakened node leads")
			}
		})
	}
}

// A handover takes several round trips of 2 ms, so a call that is canceled after 1 ms fails.
func TestConcurrentWeakenCalls(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	simulateTrio(t, "all succeed", func(c trio) {
		var calls sync.WaitGroup
		for range 3 {
			calls.Go(func() { c.weaken(c.leader) })
		}
		calls.Wait()

		c.wantLater(c.leader, skiff.StateWeakened)
	})

	simulateTrio(t, "a canceled call ends no other", func(c trio) {
		var calls sync.WaitGroup
		calls.Go(func() { c.wantTimeout(c.leader, time.Millisecond) })
		synctest.Wait()
		c.weaken(c.leader)
		calls.Wait()

		c.wantLater(c.leader, skiff.StateWeakened)
	})

	simulateTrio(t, "a call waits for its turn only within its context", func(c trio) {
		var calls sync.WaitGroup
		calls.Go(func() { c.weaken(c.leader) })
		synctest.Wait()
		c.wantTimeout(c.leader, time.Millisecond)
		calls.Wait()

		c.wantLater(c.leader, skiff.StateWeakened)
	})

	simulateTrio(t, "a zero duration does not wait, and cancels the running calls", func(c trio) {
		var calls sync.WaitGroup
		calls.Go(func() { c.weaken(c.leader) })
		calls.Go(func() { c.weaken(c.leader) }) // one of the two waits for its turn
		synctest.Wait()

		start := time.Now()
		require.NoError(c.t, c.Node(c.leader).Weaken(c.t.Context(), 0))
		if waited := time.Since(start); waited > 0 {
			c.t.Errorf("Weaken(0) has waited for %v", waited)
		}

		calls.Wait()
		c.wantLater(c.leader, skiff.StateFollower)
	})
}

// wantTimeout weakens node i with a timeout, and checks that the call fails when that expires.
func (c trio) wantTimeout(i int, timeout time.Duration) {
	c.t.Helper()
	start := time.Now()
	err := c.Node(i).Weaken(contextFor(c.t, timeout), forever)
	if !errors.Is(err, context.DeadlineExceeded) || time.Since(start) != timeout {
		c.t.Errorf("got %v after %v, want a timeout after %v", err, time.Since(start), timeout)
	}
}

// The leader's Weaken fails if no voter accepts the transfer.
func TestFailedWeakenChangesNothing(t *testing.T) {
	t.Parallel()
	simulateTrio(t, "at a node that was not weakened", func(c trio) {
		c.weaken(c.follower)
		c.weaken(c.other)

		err := c.Node(c.leader).Weaken(contextFor(c.t, time.Minute), forever)
		if !errors.Is(err, skiff.ErrPeerRefused) {
			c.t.Fatalf("got %v, want ErrPeerRefused", err)
		}

		c.Kill(c.follower)
		c.Kill(c.other)
		c.wantLater(c.leader, skiff.StateCandidate)
	})

	// If all voters are weakened, one is elected anyway, and stays weakened.
	simulateTrio(t, "at a weakened node", func(c trio) {
		c.weaken(c.follower)
		c.weaken(c.other)
		c.Kill(c.leader)
		successor := c.WaitLeader()
		last := c.follower + c.other - successor
		c.weaken(last) // the election has ended its weakening

		err := c.Node(successor).Weaken(contextFor(c.t, time.Minute), time.Second)
		if !errors.Is(err, skiff.ErrPeerRefused) {
			c.t.Fatalf("got %v, want ErrPeerRefused", err)
		}

		c.Kill(last) // the successor steps down, so that its state shows the weakening
		c.wantLater(successor, skiff.StateWeakened)
	})
}

// A member that has moved finds its new address in a snapshot, if it was down for long.
func TestWeakenRightAfterMove(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	shortLog := skifftest.WithOptions(func(_ int, o *skiff.Options) {
		o.SnapshotThreshold = 16
		o.SnapshotInterval = 100 * time.Millisecond
		o.TrailingLogs = 4
	})

	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3, shortLog)
		c.SetLinks(skifftest.Link{Delay: time.Millisecond})
		o := skiff.Options{
			Dir:              t.TempDir(),
			Join:             []string{c.Address(0)},
			HeartbeatTimeout: 100 * time.Millisecond,
		}

		for _, address := range []string{joinerAddress, "/ip4/10.0.1.2/tcp/9490", "/ip4/10.0.1.3/tcp/9490"} {
			o.Transport = c.Transport(address)
			n, err := skiff.New(address, o)
			require.NoError(t, err)
			require.NoError(t, n.Start(t.Context()))
			if o.MovedFrom != "" {
				if err := n.Weaken(contextFor(t, time.Minute), forever); err != nil {
					t.Error(err)
				}
			}
			require.NoError(t, errors.Join(n.WaitReady(contextFor(t, time.Minute)), n.Stop(t.Context())))

			for i := range 50 {
				require.NoError(t, c.Client().Put([]byte{byte(i)}, nil, nil))
			}
			time.Sleep(2 * time.Second) // for a compaction
			o.MovedFrom = address
		}
	})
}
