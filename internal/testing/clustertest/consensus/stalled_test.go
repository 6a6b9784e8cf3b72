package consensus_test

import (
	"context"
	"crypto/rand"
	"errors"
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

// stalls are the faults that let node 2 answer heartbeats, but keep it from storing entries.
var stalls = map[string]func(*skifftest.Cluster){
	"small MTU": func(c *skifftest.Cluster) { c.SetMTU(2, 3000) }, // enough for a status reply
	"hung disk": func(c *skifftest.Cluster) { c.SlowDisk(2, time.Hour) },
}

// startLedByFirst starts three voters, with node 0 as the leader.
func startLedByFirst(t *testing.T, options ...skifftest.Option) *skifftest.Cluster {
	c := skifftest.New(t, 3, options...)
	require.NoError(t, c.Node(0).TransferLeadership(t.Context(), c.Address(0)))
	return c
}

// stalledMembers returns the members that a node reports as stalled.
func stalledMembers(t *testing.T, n *skiff.Node) (stalled []string) {
	peers, err := n.Peers(t.Context())
	require.NoError(t, err)
	for _, p := range peers {
		if p.Stalled {
			stalled = append(stalled, p.Address)
		}
	}
	return stalled
}

// A stalled voter is reported until it recovers, and does not count as reached.
func TestStalledVoterIsReported(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startLedByFirst(t)
		want := func(reached int, stalled ...string) {
			t.Helper()
			time.Sleep(15 * time.Second)
			gotReached, gotStalled := c.Node(0).Stats().ReachedVoters, stalledMembers(t, c.Node(1))
			if gotReached != reached || !slices.Equal(gotStalled, stalled) {
				t.Errorf("got %d reached voters and the stalled %v, want %d and %v", gotReached, gotStalled, reached, stalled)
			}
		}

		stalls["small MTU"](c)
		require.NoError(t, c.DB(0).Put([]byte("k"), make([]byte, 4000), nil))
		want(2, c.Address(2))

		c.Heal()
		want(3)
	})
}

// A follower that needs a minute for one entry is slow, but not stalled. Nor is one that is down.
func TestSlowOrDeadVoterIsNotStalled(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startLedByFirst(t, skifftest.WithOptions(func(_ int, o *skiff.Options) { o.Timing = skiff.Timing{} }))
		wantNoneFor := func(d time.Duration) {
			t.Helper()
			for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Second) {
				if stalled := stalledMembers(t, c.Node(0)); len(stalled) > 0 {
					t.Fatalf("got the stalled %v, want none", stalled)
				}
			}
		}

		c.SetLink(0, 2, skifftest.Link{Bandwidth: 64 << 10})
		require.NoError(t, c.DB(0).Put([]byte("k"), payload.Incompressible(4<<20), nil))
		wantNoneFor(time.Minute)

		c.Kill(2)
		require.NoError(t, c.DB(0).Put([]byte("k"), nil, nil))
		wantNoneFor(20 * time.Second)
		c.Restart(2)
		wantNoneFor(5 * time.Second)
	})
}

// A voter that receives a snapshot is not stalled, but cannot help to commit either.
func TestVoterThatReceivesSnapshotIsNotReached(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startLedByFirst(t, skifftest.WithOptions(func(_ int, o *skiff.Options) {
			o.Timing = skiff.Timing{}
			clustertest.ManualSnapshots(o)
		}))
		c.Kill(2)
		c.Wipe(2)
		value := make([]byte, 4<<20)
		rand.Read(value) // incompressible, so that the transfer takes 32 s
		require.NoError(t, c.DB(0).Put([]byte("large"), value, nil))
		require.NoError(t, c.DB(0).Put([]byte("small"), nil, nil))
		require.NoError(t, c.Node(0).Snapshot(t.Context()))

		c.SetLink(0, 2, skifftest.Link{Bandwidth: 128 << 10})
		c.Restart(2)
		time.Sleep(20 * time.Second)
		stats, stalled := c.Node(0).Stats(), stalledMembers(t, c.Node(0))
		if len(stats.SnapshotTransfers) != 1 || stats.ReachedVoters != 2 || len(stalled) > 0 {
			t.Errorf("got the transfers %v, %d reached voters and the stalled %v, want one transfer, 2 and none",
				stats.SnapshotTransfers, stats.ReachedVoters, stalled)
		}
	})
}

// Leave does not make the quorum depend on a stalled voter, even before the leader has noticed the
// stall. The stalled voter itself can be removed.
func TestLeaveKeepsQuorumOfVotersThatStore(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, stall := range stalls {
		for role, leaving := range map[string]int{"leader": 0, "follower": 1} {
			t.Run(name+"/"+role, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := startLedByFirst(t)
					stall(c)
					require.NoError(t, c.DB(0).Put([]byte("k"), make([]byte, 4000), nil))

					ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
					defer cancel()
					if err := c.Node(0).Leave(ctx, c.Address(leaving)); !errors.Is(err, skiff.ErrQuorum) {
						t.Fatalf("got %v, want ErrQuorum", err)
					}

					require.NoError(t, c.Node(0).Leave(ctx, c.Address(2)))
					require.NoError(t, c.DB(0).Put([]byte("k"), make([]byte, 4000), nil))
				})
			})
		}
	}
}

// A hung disk shows only when it is written to, so Leave does not rely on an idle cluster's log.
func TestLeaveFindsHungDiskInIdleCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startLedByFirst(t)
		time.Sleep(time.Second)
		stalls["hung disk"](c)

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := c.Node(0).Leave(ctx, c.Address(1)); !errors.Is(err, skiff.ErrQuorum) {
			t.Fatalf("got %v, want ErrQuorum", err)
		}
		require.NoError(t, c.DB(0).WithContext(ctx).Put([]byte("k"), nil, nil))
	})
}

// startWithLaggingVoter starts three voters, of which node 2 needs 32 s to catch up with node 0.
func startWithLaggingVoter(t *testing.T, leaveOnStop bool) *skifftest.Cluster {
	c := startLedByFirst(t, skifftest.WithOptions(func(i int, o *skiff.Options) {
		o.Timing = skiff.Timing{}
		o.LeaveOnStop = leaveOnStop && i == 1
	}))
	c.SetLink(0, 2, skifftest.Link{Bandwidth: 128 << 10})

	value := make([]byte, 4<<20)
	rand.Read(value)
	require.NoError(t, c.DB(0).Put([]byte("k"), value, nil))
	return c
}

// A stopping voter cannot wait for a lagging one. It would remain as a member that never returns.
func TestLeaveOnStopDoesNotWaitForLaggingVoter(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startWithLaggingVoter(t, true)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		require.NoError(t, c.Node(1).Stop(ctx))

		time.Sleep(time.Minute)
		if members := c.Node(0).Stats().Peers; len(members) != 2 {
			t.Errorf("got the members %v, want nodes 0 and 2", members)
		}
	})
}

// While Leave waits for a lagging voter, writes commit, and that voter can be removed.
func TestWaitingLeaveBlocksNoOtherChange(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startWithLaggingVoter(t, false)
		var waiting sync.WaitGroup
		defer waiting.Wait()
		waiting.Go(func() {
			if err := c.Node(0).Leave(t.Context(), c.Address(1)); err != nil {
				t.Error(err)
			}
		})
		time.Sleep(time.Second)

		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		require.NoError(t, c.DB(0).WithContext(ctx).Put([]byte("k"), nil, nil))
		require.NoError(t, c.Node(0).Leave(ctx, c.Address(2)))
	})
}
