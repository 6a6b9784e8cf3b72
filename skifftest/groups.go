package skifftest

import (
	"testing"

	"github.com/skiffdb/skiff"
)

// NewGroups starts a cluster for each name on the same n machines, and waits until all are ready. On each machine the
// clusters share a [skiff.Network], in which they are groups with these names. They also share the options and the seed.
//
// What happens to a machine happens to all its nodes: [Cluster.Kill] ends them, [Cluster.Restart] and
// [Cluster.RestartWith] start again those that Kill has ended, and [Cluster.Pause], [Cluster.Resume] and links have the
// same effect on all. The rest concerns one cluster: [Cluster.Stop], members, and disks, of which each node has its own.
//
//	groups := skifftest.NewGroups(t, 3, []string{"customers", "orders"})
//	customers, orders := groups[0], groups[1]
//	customers.Stop(0) // orders.Node(0) goes on
//	orders.Kill(1)    // customers.Node(1) ends, too
func NewGroups(t testing.TB, n int, names []string, options ...Option) (groups []*Cluster) {
	t.Helper()
	m := newMachines(t, options)
	m.ports = map[int]*skiff.Network{}
	for _, name := range names {
		groups = append(groups, m.bootstrap(n, name))
	}
	return groups
}

// share moves what the nodes of a machine share from the options of one of them to the machine's Network. It opens the
// Network if there is none yet.
func (m *machines) share(i int, o *skiff.Options) (err error) {
	if m.ports == nil {
		return nil
	}
	if m.ports[i] == nil {
		shared := skiff.NetworkOptions{
			Listen: o.Listen, TLS: o.TLS, Transport: o.Transport, Logger: o.Logger, MaxClients: o.MaxClients, ClientMemory: o.ClientMemory,
		}
		var port *skiff.Network
		m.leaks.run(func() { port, err = skiff.NewNetwork(machine(i), shared) })
		if err != nil {
			return err
		}
		m.ports[i] = port
	}
	o.Network = m.ports[i]
	o.Listen, o.TLS, o.Transport, o.MaxClients, o.ClientMemory = nil, nil, nil, 0, 0
	return nil
}

// startKilled starts the nodes of a machine that kill has ended.
func (m *machines) startKilled(i int) {
	m.t.Helper()
	for _, c := range m.clusters {
		if node := c.members.get(i); node != nil && node.killed {
			c.start(i)
		}
	}
}
