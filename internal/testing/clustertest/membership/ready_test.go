package membership_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// In a rolling restart, the first node has missed many writes, and the next node stops as soon as
// the first is ready. A write at that moment must not stall while the first node catches up.
func TestRollingRestartWaitsForCatchUp(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, wipe := range map[string]bool{"a node was away": false, "a disk was replaced": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 3, func(o *skiff.Options) { o.TransferRate, o.TrailingLogs = 1<<20, 1 })
				first := c.Follower()
				c.Stop(first)
				if wipe {
					c.Wipe(first)
				}

				c.Fill(c.WaitLeader(), 16<<20)
				var next, stays int
				for i := range 3 {
					if i != first {
						next, stays = stays, i
					}
				}
				c.Truncate(next, stays) // the first node now needs a snapshot transfer

				c.Start(first)
				require.NoError(t, c.Node(first).WaitReady(clustertest.Context(t)))

				c.StopAbruptly(next)
				start := time.Now()
				clustertest.MustPut(t, c.Node(stays).DB(), "k", "v")
				if _, err := c.Node(first).DB().Get([]byte("k"), nil); err != nil {
					t.Error(err)
				}
				if took := time.Since(start); took > 5*time.Second { // an election takes less
					t.Errorf("a write and a read took %v, want at most 5s", took)
				}
			})
		})
	}
}

// A node that is catching up reports its progress. If the context of WaitReady expires first,
// WaitReady returns nil and the database is usable. A service with a short startup timeout
// therefore does not restart the catch-up at every start.
func TestNodeCatchesUp(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, func(o *skiff.Options) { o.TransferRate, o.TrailingLogs = 256<<10, 1 })
		behind := c.Follower()
		c.Stop(behind)
		c.Wipe(behind)
		c.Fill(c.WaitLeader(), 8<<20)
		for i := range 3 {
			if i != behind {
				c.Truncate(i)
			}
		}

		n := c.Start(behind)
		warnings := n.Subscribe(100, skiff.KindWarning, skiff.KindReady)
		ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
		defer cancel()
		if err := n.WaitReady(ctx); err != nil || n.Stats().Ready {
			t.Errorf("WaitReady returned %v, and Ready is %v; want nil and false", err, n.Stats().Ready)
		}

		e := clustertest.NextOf[skiff.Warning](t, warnings)
		for !strings.Contains(e.Err.Error(), "WaitReady timed out") { // earlier warnings may precede the snapshot transfer
			e = clustertest.NextOf[skiff.Warning](t, warnings)
		}
		if text := e.Err.Error(); !strings.Contains(text, "catching up with the leader") || !strings.Contains(text, "MiB") {
			t.Errorf("got the warning %q, want the progress of the catch-up in MiB", text)
		}

		clustertest.MustPut(t, n.DB(), "k", "v")
		clustertest.NextOf[skiff.Ready](t, warnings)
		if behind := c.Node(c.WaitLeader()).Stats().AppliedIndex - n.Stats().AppliedIndex; behind > 1 {
			t.Errorf("it is ready, and %d entries behind, want at most 1", behind)
		}
	})
}

// A restarted node becomes ready even while the cluster is under load.
func TestNodeIsReadyUnderLoad(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		behind := c.Follower()
		c.Stop(behind)
		stop := c.WriteInBackground(c.WaitLeader())
		defer stop()
		time.Sleep(time.Second)
		c.Start(behind)
		if err := c.Node(behind).WaitReady(clustertest.Context(t)); err != nil {
			t.Error(err)
		}
	})
}

// A joining node is ready once it is a voter. Without a quorum, WaitReady returns ErrNoLeader when
// its context expires.
func TestJoiningNodeIsReadyWithItsVote(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		added := c.Reserve(func(o *skiff.Options) { o.Join = c.AddrsOf(0) })
		c.Start(added)
		require.NoError(t, c.Node(added).WaitReady(clustertest.Context(t)))
		c.WantMembers([]int{0, 1, 2, 3}, nil)
		c.Isolate(added)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		time.Sleep(10 * time.Second)
		if err := c.Node(added).WaitReady(ctx); !errors.Is(err, skiff.ErrNoLeader) {
			t.Errorf("without a leader: got %v, want ErrNoLeader", err)
		}
	})
}
