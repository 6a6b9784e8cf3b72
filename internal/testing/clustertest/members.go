package clustertest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// Wipe deletes the data of node i, which must be stopped.
func (c *Cluster) Wipe(i int) {
	c.T.Helper()
	require.NoError(c.T, os.RemoveAll(filepath.Join(c.Dir, fmt.Sprint(i))))
}

// WantNoLeader fails if the running nodes elect a leader within a few election timeouts.
func (c *Cluster) WantNoLeader() {
	c.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 8*c.Options.HeartbeatTimeout)
	defer cancel()
	for i := range c.Nodes {
		if n := c.Node(i); n != nil {
			if err := n.WaitReady(ctx); !errors.Is(err, skiff.ErrNoLeader) {
				c.T.Errorf("node %d: WaitReady: %v, want ErrNoLeader", i, err)
			}
		}
	}
}

// Running returns the numbers of the running nodes.
func (c *Cluster) Running() (all []int) {
	for i := range c.Nodes {
		if c.Node(i) != nil {
			all = append(all, i)
		}
	}
	return all
}

// Join adds node i through another node.
func (c *Cluster) Join(through, i int, options ...skiff.JoinOption) {
	c.T.Helper()
	if err := c.Node(through).Join(Context(c.T), c.Addrs[i], options...); err != nil {
		c.T.Fatalf("join %d through %d: %v", i, through, err)
	}
}

// Leave removes node i through another node.
func (c *Cluster) Leave(through, i int, options ...skiff.LeaveOption) {
	c.T.Helper()
	if err := c.Node(through).Leave(Context(c.T), c.Addrs[i], options...); err != nil {
		c.T.Fatalf("leave of %d through %d: %v", i, through, err)
	}
}

// WantMembers waits until all running members have exactly these voters and nonvoters.
func (c *Cluster) WantMembers(voters, nonvoters []int) {
	c.T.Helper()
	var want []string
	for _, i := range voters {
		want = append(want, c.Addrs[i]+" voter")
	}
	for _, i := range nonvoters {
		want = append(want, c.Addrs[i])
	}
	slices.Sort(want)

	for _, i := range slices.Concat(voters, nonvoters) {
		n := c.Node(i)
		if n == nil {
			continue
		}
		if err := n.ReadConsensus(Context(c.T)); err != nil {
			c.T.Fatalf("node %d: %v", i, err)
		}

		var got []string
		for _, p := range n.Stats().Peers {
			if p.Voter {
				p.Address += " voter"
			}
			got = append(got, p.Address)
		}
		slices.Sort(got)
		if !slices.Equal(got, want) {
			c.T.Errorf("node %d knows %v, want %v", i, got, want)
		}
	}
}

// WantRemoved waits until node i has noticed its removal, and checks that it serves no requests.
func (c *Cluster) WantRemoved(i int) {
	c.T.Helper()
	n := c.Node(i)
	select {
	case <-n.Done():
	case <-Context(c.T).Done():
		c.T.Fatalf("node %d does not know that it was removed", i)
	}

	if err := n.Err(); !errors.Is(err, skiff.ErrNodeRemoved) || errors.Is(err, skiff.ErrFailed) {
		c.T.Errorf("node %d: Err is %v, want ErrNodeRemoved, not ErrFailed", i, err)
	}
	if s := n.State(); s != skiff.StateRemoved {
		c.T.Errorf("node %d is %s, want %s", i, s, skiff.StateRemoved)
	}

	for _, db := range []*skiff.DB{n.DB(), n.DB().WithConsistency(skiff.StaleReads)} {
		if _, err := db.Get([]byte("k"), nil); !errors.Is(err, skiff.ErrNodeRemoved) {
			c.T.Errorf("node %d answers a read with %v, want ErrNodeRemoved", i, err)
		}
	}
	err := n.DB().Put([]byte("k"), []byte("v"), nil)
	if !errors.Is(err, skiff.ErrNodeRemoved) || !errors.Is(err, skiff.ErrNotApplied) {
		c.T.Errorf("node %d answers a write with %v, want ErrNodeRemoved and ErrNotApplied", i, err)
	}
}

func (c *Cluster) WantMembersOf(i, count int) {
	c.T.Helper()
	if got := len(c.Node(i).Stats().Peers); got != count {
		c.T.Errorf("node %d knows %d members, want %d", i, got, count)
	}
}

// WantWaiting checks that WaitReady and Stats both report want as the reason why node i is not
// ready.
func (c *Cluster) WantWaiting(i int, want string) {
	c.T.Helper()
	n := c.Node(i)
	ctx, cancel := context.WithTimeout(context.Background(), 8*c.Options.HeartbeatTimeout)
	defer cancel()
	if err := n.WaitReady(ctx); !errors.Is(err, skiff.ErrNoLeader) || !strings.Contains(err.Error(), want) {
		c.T.Errorf("WaitReady: %v, want %q", err, want)
	}
	if got := n.Stats().WaitingFor; !strings.HasPrefix(got, want) {
		c.T.Errorf("Stats.WaitingFor is %q, want %q", got, want)
	}
}
