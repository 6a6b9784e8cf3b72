package skifftest

import (
	"context"
	"time"

	"github.com/skiffdb/skiff/internal/testing/nemesis"
)

// Shake injects random faults for the duration d, one at a time and combined: nodes crash, pause,
// lose their disks and restart, links are cut or degraded, disks are full or fail, members are
// added and removed, and leadership is transferred. The faults depend on the seed. Shake logs each
// fault, its duration in heartbeat timeouts (100 ms each), and the nodes with their roles.
// Acknowledged writes are safe throughout.
//
// Shake first starts the nodes that are down. When it returns, all nodes are up and have recovered.
// The test fails if a node does not recover; see [Cluster] for the timeout. Clusters of three or
// more nodes may have different members afterwards; see [Cluster.Members].
//
// Run the code under test in other goroutines during Shake. The DB of a node is not available while
// that node is down; see [Cluster.DB].
//
// Shake supports only clusters from [New], not from [NewGroups].
func (c *Cluster) Shake(d time.Duration) {
	c.t.Helper()
	if c.sharedNetworks != nil {
		c.t.Fatalf("Shake is for a cluster that New has started; inject faults into groups one by one, with Kill or Partition for example")
	}

	for _, i := range c.Members() {
		c.Restart(i)
	}

	ctx, cancel := context.WithTimeout(context.Background(), d)
	defer cancel()
	// The nemesis injects the faults, in a random schedule of all kinds that this cluster supports.
	s := nemesisSystem{c}
	n := nemesis.Nemesis{System: s, Unit: heartbeatTimeout, Log: c.t.Logf, Wrong: c.t.Errorf}
	n.Run(ctx, nemesis.NewSchedule(c.rnd.Uint64(), nemesis.Possible(s, nemesis.All())))
	c.t.Logf("injected faults and recovery times:\n%s", n.Report())
}

// nemesisSystem adapts a Cluster to nemesis.System.
type nemesisSystem struct{ *Cluster }

func (s nemesisSystem) Degrade(l nemesis.Link) { s.SetLinks(Link(l)) }
