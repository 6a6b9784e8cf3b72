package clustertest

import "github.com/skiffdb/skiff"

// StartUntilConfigured starts all nodes, and returns when they have written their first Raft
// configuration. That is before the first election.
func (c *Cluster) StartUntilConfigured() {
	c.T.Helper()
	for i := range c.Nodes {
		if c.Node(i) == nil {
			c.Start(i)
		}
	}
	for i := range c.Nodes {
		Until(c.T, "the node has bootstrapped", func() bool { return len(c.Node(i).Stats().Peers) > 0 })
	}
}

// StartWithoutLeader returns node i as a member whose fellow members have stopped before the first
// election. Unlike a node that has not bootstrapped, it serves stale reads.
func (c *Cluster) StartWithoutLeader(i int) *skiff.Node {
	c.T.Helper()
	c.StartUntilConfigured()
	for other := range c.Nodes {
		if other != i {
			c.StopAbruptly(other)
		}
	}
	return c.Node(i)
}

// BootstrapWithout returns when the other nodes are ready, and node i is down without data. It has
// lost its disk before the first election, so the cluster knows only its address.
func (c *Cluster) BootstrapWithout(i int) {
	c.T.Helper()
	c.StartUntilConfigured()
	c.StopAbruptly(i)
	c.Wipe(i)
	c.WaitReady()
}
