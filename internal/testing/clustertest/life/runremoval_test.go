package life_test

import (
	"context"
	"errors"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/discover"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// removable is the node that these tests remove. It has joined a cluster of three.
const removable = 3

// Run asks for a restart only if that makes the node a member again, and the removal may be
// unintended.
func TestRunAfterRemoval(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, test := range map[string]struct {
		remove  func(t *testing.T, c *clustertest.Cluster) error // returns the result of the Run that notices it
		options removalOptions
		want    error
	}{
		"running":                    {remove: removeRunning},
		"running, Join":              {remove: removeRunning, options: withJoin},
		"running, Discover":          {remove: removeRunning, options: withDiscover},
		"running, AwaitJoin":         {remove: removeRunning, options: withAwaitJoin},
		"running, LeaveOnStop":       {remove: removeRunning, options: withLeaveOnStop},
		"running, LeaveOnStop, Join": {remove: removeRunning, options: withLeaveOnStop | withJoin, want: errRemoved},
		"running, Nonvoter":          {remove: removeRunning, options: withNonvoter | withJoin, want: errRemoved},
		"leader, Join":               {remove: removeLeader, options: withJoin},
		"partitioned, Join":          {remove: removePartitioned, options: withJoin},
		"partitioned, Nonvoter":      {remove: removePartitioned, options: withNonvoter | withJoin, want: errRemoved},
		"before a signal, Nonvoter":  {remove: removeBeforeSignal, options: withNonvoter | withJoin},
		"down":                       {remove: removeDown},
		"down, Join":                 {remove: removeDown, options: withJoin, want: errRemoved},
		"down, Join of itself":       {remove: removeDown, options: withJoinOfItself},
		"down, Discover":             {remove: removeDown, options: withDiscover, want: errRemoved},
		"down, AwaitJoin":            {remove: removeDown, options: withAwaitJoin, want: errRemoved},
		"down, LeaveOnStop":          {remove: removeDown, options: withLeaveOnStop},
		"interrupted LeaveOnStop":    {remove: removeAfterFailedLeave, options: withLeaveOnStop, want: errRemoved},
		"replaced":                   {remove: replace},
		"replaced, Join":             {remove: replace, options: withJoin, want: skiff.ErrNodeReplaced},
	} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := clusterWithRemovable(t, test.options)

				if err := test.remove(t, c); !errors.Is(err, test.want) {
					t.Fatalf("Run returned %v, want %v", err, test.want)
				}

				canJoin := test.options&(withJoin|withDiscover|withAwaitJoin) != 0
				if test.want != nil {
					wantRejoin(t, c, test.options)
				} else if !canJoin {
					wantStaysDown(t, c)
				}
			})
		})
	}
}

// A nonvoter that starts without the option Nonvoter asks for its promotion. If it was removed
// meanwhile, the leader refuses that long before the node would notice its removal.
func TestRunOfRemovedNonvoterThatWantsAVote(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clusterWithRemovable(t, withNonvoter)
		c.Joiners[removable] = func(o *skiff.Options) { o.Join = c.AddrsOf(0) }
		c.Leave(0, removable)
		time.Sleep(time.Minute) // until the leader no longer tries to notify the node

		var readyErr error
		node := c.NewNode(removable)
		err := node.Run(t.Context(), func(context.Context) error {
			readyErr = node.WaitReady(clustertest.Context(t))
			return nil
		})

		if !errors.Is(readyErr, errRemoved) || !errors.Is(err, errRemoved) {
			t.Fatalf("WaitReady returned %v, and Run %v; want ErrNodeRemoved from both", readyErr, err)
		}
		wantRejoin(t, c, withJoin)
	})
}

var errRemoved = skiff.ErrNodeRemoved

// removalOptions is a set of options of the removable node. With none, it has only Peers.
type removalOptions int

const (
	withJoin removalOptions = 1 << iota
	withJoinOfItself
	withDiscover
	withAwaitJoin
	withLeaveOnStop
	withNonvoter
)

// clusterWithRemovable returns a cluster in which the removable node is a member, but is down. Its
// later starts have the given options.
func clusterWithRemovable(t *testing.T, options removalOptions) *clustertest.Cluster {
	c := clustertest.New(t, 3, nil)
	c.Add(func(o *skiff.Options) { o.Join, o.Nonvoter = c.AddrsOf(0), options&withNonvoter != 0 })
	c.WaitReady()
	c.Stop(removable)

	c.Joiners[removable] = func(o *skiff.Options) {
		o.Peers = c.AddrsOf(0, 1, 2)
		o.LeaveOnStop = options&withLeaveOnStop != 0
		o.Nonvoter = options&withNonvoter != 0

		switch {
		case options&withJoin != 0:
			o.Join = c.AddrsOf(0)
		case options&withJoinOfItself != 0:
			o.Join = c.AddrsOf(removable)
		case options&withDiscover != 0:
			o.Discover = discover.Func(func(context.Context) ([]string, error) { return c.AddrsOf(0), nil })
		case options&withAwaitJoin != 0:
			o.Peers, o.AwaitJoin = nil, true
		}
	}
	return c
}

// idle is a function for Run that only waits.
func idle(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// runAndThen runs the removable node until its context is done, and calls then once it is ready.
func runAndThen(ctx context.Context, c *clustertest.Cluster, then func(*skiff.Node)) error {
	node := c.NewNode(removable)
	return node.Run(ctx, func(ctx context.Context) error {
		require.NoError(c.T, node.WaitReady(ctx))
		synctest.Wait() // until Run has the leader's confirmation

		then(node)
		return idle(ctx)
	})
}

func removeRunning(t *testing.T, c *clustertest.Cluster) error {
	return runAndThen(t.Context(), c, func(*skiff.Node) { c.Leave(0, removable) })
}

func removeLeader(t *testing.T, c *clustertest.Cluster) error {
	return runAndThen(t.Context(), c, func(node *skiff.Node) {
		require.NoError(t, c.Node(0).TransferLeadership(t.Context(), node.Address()))
		c.Leave(0, removable)
	})
}

// removePartitioned is like a removal by Placement.RemoveAfter: the node learns of it later.
func removePartitioned(t *testing.T, c *clustertest.Cluster) error {
	return runAndThen(t.Context(), c, func(*skiff.Node) {
		c.Isolate(removable)
		c.Leave(0, removable)
		c.Net.Heal()
	})
}

func removeBeforeSignal(t *testing.T, c *clustertest.Cluster) error {
	ctx, signal := context.WithCancel(t.Context())
	defer signal()

	return runAndThen(ctx, c, func(node *skiff.Node) {
		c.Leave(0, removable)
		<-node.Done()
		signal()
	})
}

func removeDown(t *testing.T, c *clustertest.Cluster) error {
	c.Leave(0, removable)
	return c.NewNode(removable).Run(t.Context(), idle)
}

// removeAfterFailedLeave stops the node so that it does not learn the outcome of LeaveOnStop.
func removeAfterFailedLeave(t *testing.T, c *clustertest.Cluster) error {
	ctx, signal := context.WithCancel(t.Context())
	defer signal()
	require.NoError(t, runAndThen(ctx, c, func(*skiff.Node) {
		c.Isolate(removable)
		signal()
	}))

	c.Net.Heal()
	return removeDown(t, c)
}

// replace starts the node once without its volume, and then with it.
func replace(t *testing.T, c *clustertest.Cluster) error {
	dir, options := c.DirOf(removable), c.Joiners[removable]
	require.NoError(t, os.Rename(dir, dir+".volume"))
	c.Joiners[removable] = func(o *skiff.Options) { o.Join = c.AddrsOf(0) }
	c.Start(removable)
	c.WaitReady()
	c.Stop(removable)

	require.NoError(t, os.Rename(dir, dir+".empty"))
	require.NoError(t, os.Rename(dir+".volume", dir))
	c.Joiners[removable] = options
	return c.NewNode(removable).Run(t.Context(), idle)
}

// wantRejoin fails unless the next Run makes the removable node a member that can write.
func wantRejoin(t *testing.T, c *clustertest.Cluster, options removalOptions) {
	t.Helper()
	node := c.NewNode(removable)

	require.NoError(t, node.Run(t.Context(), func(ctx context.Context) error {
		if options&withAwaitJoin != 0 {
			c.Join(0, removable)
		}
		require.NoError(t, node.WaitReady(ctx))
		clustertest.MustPut(t, node.DB(), "k", "v")

		isNode := func(m skiff.Member) bool { return m.Address == node.Address() }
		if !slices.ContainsFunc(node.Stats().Peers, isNode) {
			t.Error("the node is not a member")
		}
		return nil
	}))
}

// wantStaysDown fails unless later starts of the removable node return nil without running
// anything.
func wantStaysDown(t *testing.T, c *clustertest.Cluster) {
	t.Helper()
	for range 2 {
		node := c.NewNode(removable)
		require.NoError(t, node.Run(t.Context(), func(context.Context) error {
			t.Error("Run called its function")
			return nil
		}))

		if err := node.Err(); !errors.Is(err, skiff.ErrNodeRemoved) {
			t.Errorf("Err returned %v, want ErrNodeRemoved", err)
		}
	}
}
