package membership_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A member that restarts at a new address with its data and MovedFrom stays the same member.
func TestMove(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		value := c.Put(0, "k")
		moved := c.Follower()
		c.StopAbruptly(moved)
		through := c.WaitLeader()
		old := c.Addrs[moved]

		c.Addrs[moved] = "/ip4/10.0.1.1/tcp/9490"
		if err := c.NewNode(moved).Start(clustertest.Context(t)); !errors.Is(err, skiff.ErrMismatch) {
			t.Errorf("at a new address, without MovedFrom: got %v, want ErrMismatch", err)
		}
		c.Joiners[moved] = func(o *skiff.Options) { o.Dir, o.MovedFrom = t.TempDir(), old }
		if err := c.NewNode(moved).Start(clustertest.Context(t)); !errors.Is(err, skiff.ErrMismatch) {
			t.Errorf("with an empty directory: got %v, want ErrMismatch", err)
		}

		c.Joiners[moved] = func(o *skiff.Options) { o.MovedFrom = old }
		events := c.Node(through).Subscribe(100, skiff.KindJoined, skiff.KindLeft, skiff.KindPromoted)
		for range 2 { // the move resumes if the node is killed during it
			c.Start(moved)
			c.StopAbruptly(moved)
		}
		c.Start(moved)
		clustertest.NextOf[skiff.Joined](t, events)
		clustertest.NextOf[skiff.Left](t, events)
		clustertest.NextOf[skiff.Promoted](t, events)

		c.WaitReady()
		c.WantMembers([]int{0, 1, 2}, nil)
		c.WantEverywhere("k", value)

		c.StopAbruptly(through)
		c.WantEverywhere("k", c.Put(moved, "k"))
		c.Start(through)

		c.StopAbruptly(moved)
		delete(c.Joiners, moved) // MovedFrom may stay set, but need not
		c.Start(moved)
		c.WaitReady()
		c.WantSameState()
	})
}

// The new address may be that of a former member.
func TestMoveToAnAddressThatWasUsed(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 2, nil)
		a, b := c.Add(clustertest.Standby), c.Add(clustertest.Standby)
		c.Join(0, a)
		c.Join(0, b)

		used := c.Addrs[b]
		c.Leave(0, b)
		c.WantRemoved(b)
		c.Stop(b)

		c.StopAbruptly(a)
		old := c.Addrs[a]
		c.Addrs[a] = used
		c.Joiners[a] = func(o *skiff.Options) { o.MovedFrom = old }
		c.Start(a)
		c.WaitReady()

		c.WantEverywhere("k", c.Put(a, "k"))
		c.Join(0, a) // waits until the node is a voter
		clustertest.Until(t, "the node's former address is removed", func() bool { return len(c.Node(0).Stats().Peers) == 3 })
		c.WantMembers([]int{0, 1, a}, nil)
	})
}

// The only voter can move without help from another voter. It keeps its nonvoters.
func TestMoveOnlyMember(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, store := range []skiff.LogStore{skiff.LogStoreBolt, skiff.LogStoreWAL} {
		for _, how := range []string{"stopped", "killed"} {
			t.Run(how+" "+string(store), func(t *testing.T) {
				t.Parallel()
				clustertest.Bubble(t, func(t *testing.T) {
					c := clustertest.New(t, 1, func(o *skiff.Options) { o.LogStore = store })
					replica := c.Add(clustertest.Standby)
					c.Join(0, replica, skiff.AsNonvoter)
					value := c.Put(0, "k")

					if how == "stopped" { // then the whole log is applied
						c.Stop(0)
					} else {
						c.StopAbruptly(0)
					}

					old := c.Addrs[0]
					c.Addrs[0] = "/ip4/10.0.1.1/tcp/9490"
					c.Joiners[0] = func(o *skiff.Options) { o.MovedFrom = old }

					for range 2 {
						c.Start(0)
						c.WaitReady()
						c.WantMembers([]int{0}, []int{replica})
						c.WantEverywhere("k", value)
						value = c.Put(replica, "k")
						c.StopAbruptly(0)
					}
				})
			})
		}
	}
}

// A member is not replaced while it still runs at its old address.
func TestMoveOfRunningMember(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		f := c.Follower()
		c.StopAbruptly(f)
		copied := filepath.Join(c.Dir, "copy")
		require.NoError(t, os.CopyFS(copied, os.DirFS(filepath.Join(c.Dir, fmt.Sprint(f)))))
		c.Start(f)
		c.WaitReady()
		thief := c.Add(func(o *skiff.Options) { o.Dir, o.MovedFrom = copied, c.Addrs[f] })
		if err := c.Node(thief).WaitReady(clustertest.Context(t)); !errors.Is(err, skiff.ErrPeerRefused) {
			t.Errorf("WaitReady: got %v, want ErrPeerRefused", err)
		}
		c.WantMembers([]int{0, 1, 2}, nil)
	})
}
