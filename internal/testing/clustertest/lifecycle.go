package clustertest

import (
	"github.com/skiffdb/skiff"
)

// LifecycleKinds lists the events that a healthy, idle node emits.
var LifecycleKinds = []skiff.EventKind{
	skiff.KindStarted, skiff.KindStopped, skiff.KindStateChanged, skiff.KindLeading,
	skiff.KindNewLeader, skiff.KindReady, skiff.KindNotReady,
}

// StartSubscribed starts node i, and returns a subscription to all its lifecycle events, including
// those of the start.
func (c *Cluster) StartSubscribed(i int) *skiff.Subscription {
	c.T.Helper()
	n := c.NewNode(i)
	s := n.Subscribe(1000, LifecycleKinds...)
	if err := n.Start(Context(c.T)); err != nil {
		c.T.Fatalf("start node %d: %v", i, err)
	}
	c.Mu.Lock()
	defer c.Mu.Unlock()
	c.Nodes[i] = n
	return s
}
