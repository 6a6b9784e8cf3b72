package skifftest

import (
	"testing"

	"github.com/skiffdb/skiff"
)

// NewGroups starts a cluster for each name on the same n machines, and waits until all are ready.
// On each machine the clusters share a [skiff.Network], in which they are groups with these names.
// They also share the options and the seed.
//
// Machine faults affect all nodes on the machine. [Cluster.Kill] kills them all, and
// [Cluster.Restart] and [Cluster.RestartWith] restart all that were killed. [Cluster.Pause],
// [Cluster.Resume] and network faults also apply to all. Everything else affects one cluster:
// [Cluster.Stop], membership changes, and disk faults, as each node has its own disk.
//
//	groups := skifftest.NewGroups(t, 3, []string{"customers", "orders"})
//	customers, orders := groups[0], groups[1]
//	customers.Stop(0) // orders.Node(0) keeps running
//	orders.Kill(1)    // customers.Node(1) is killed too
func NewGroups(t testing.TB, n int, names []string, options ...Option) (groups []*Cluster) {
	t.Helper()
	m := newMachines(t, options)
	m.sharedNetworks = map[int]*skiff.Network{}
	for _, name := range names {
		groups = append(groups, m.bootstrap(n, name))
	}
	return groups
}

// useSharedNetwork makes a node of NewGroups use its machine's Network, and clears the options in o
// that belong to the Network. If the machine has no Network yet, useSharedNetwork opens one with
// those options.
func (m *machines) useSharedNetwork(i int, o *skiff.Options) (err error) {
	if m.sharedNetworks == nil {
		return nil // a cluster from New
	}

	if m.sharedNetworks[i] == nil {
		shared := skiff.NetworkOptions{
			Listen:       o.Listen,
			TLS:          o.TLS,
			Insecure:     o.Insecure,
			Transport:    o.Transport,
			Logger:       o.Logger,
			MaxClients:   o.MaxClients,
			ClientMemory: o.ClientMemory,
		}
		var network *skiff.Network
		m.leaks.run(func() { network, err = skiff.NewNetwork(machineAddress(i), shared) })
		if err != nil {
			return err
		}
		m.sharedNetworks[i] = network
	}

	o.Network = m.sharedNetworks[i]
	o.Listen = nil
	o.TLS = nil
	o.Insecure = false
	o.Transport = nil
	o.MaxClients = 0
	o.ClientMemory = 0
	return nil
}

// restartKilled restarts the nodes that were killed together with machine i.
func (m *machines) restartKilled(i int) {
	m.t.Helper()
	for _, c := range m.clusters {
		if member := c.members.get(i); member != nil && member.killedWithMachine {
			c.start(i)
		}
	}
}
