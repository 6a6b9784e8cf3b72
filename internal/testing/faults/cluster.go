// Package faults runs Jepsen-style tests: clients read and write while a nemesis injects faults,
// and the recorded history is checked.
//
// A [Workload] defines what clients do. Each workload uses its own keys, so all workloads can run
// on one cluster at the same time ([Load]). [Run] combines them with the faults of package nemesis
// on any [Cluster], whose nodes may run in this process or in separate processes.
//
// Run proceeds in rounds. At the end of each round it heals all faults, checks and discards the
// histories, and compares the replicas.
package faults

import (
	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/nemesis"
)

// Nodes is a cluster as clients see it. Its methods may be called concurrently, with each other and
// with all other methods of the cluster.
type Nodes interface {
	// Members returns the members of the cluster, in ascending order.
	Members() []int

	// DB returns a handle that uses only node i, or nil while the node is down or not a member. A
	// restarted node has a new handle. The cluster owns the handle.
	DB(i int) *skiff.DB

	// Client returns an external client that may use all nodes. The cluster owns the client.
	Client() *skiff.DB
}

// Cluster is a cluster under test, into which the nemesis injects faults. Once all faults are
// healed and all nodes restarted, it must work.
type Cluster interface {
	Nodes
	nemesis.System
}
