package membership

import (
	"slices"

	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// Hello is a node's self-description. The node sends it to peers that are looking for their
// cluster, and to a leader that is asked to admit the node.
type Hello struct {
	Address     string
	Incarnation wire.Incarnation // random ID of the node's data directory
	// Initial lists the initial members that the node would bootstrap with, itself included,
	// sorted.
	Initial []string
	// Members is the node's Raft configuration, sorted. It is empty if there is no configuration
	// yet.
	Members []string
	// Voters is the subset of Members that can vote.
	Voters []string
	// Cluster is the ID of the node's cluster, zero if unknown.
	Cluster wire.ClusterID
	// Established means that the cluster has had a leader, so it may have acknowledged writes. A
	// node without a log also sets it if the node was a member before, or if a peer has reported an
	// established cluster.
	Established bool
	// Waiting means that the node will not bootstrap, and is waiting for a cluster to admit it.
	Waiting bool
	// Leaving means that the node has asked to be removed.
	Leaving bool `msgpack:",omitempty"`
	// InMemory means that the node has no data directory.
	InMemory bool `msgpack:",omitempty"`
	// MovedFrom is the node's old address, if the cluster still lists the node under that address.
	MovedFrom string
	// Leader is the leader's address, "" if unknown.
	Leader string
	// Start identifies the node's current process, by a start number and a nonce. It is zero if the
	// node is not admitted.
	Start wire.Start
	// Level is the highest feature level that the node supports.
	Level   uint64
	Version string // Skiff version

	Region, Zone string // the node's location

	// Expect is the number of nodes that must all reply before they bootstrap a cluster. It is
	// 0 if the node has no others to bootstrap with.
	Expect int `msgpack:",omitempty"`
	// Agreed means that the node has stored Initial, and will not bootstrap with any other list.
	Agreed bool `msgpack:",omitempty"`

	// Serves means that the node is the only member of its cluster, and accepts writes.
	Serves bool `msgpack:",omitempty"`
	// YieldsTo lists, separated by spaces, the nodes of other clusters in whose favor this node
	// refuses writes; see onlymember.go.
	YieldsTo string `msgpack:",omitempty"`

	// Ancestors lists the IDs of the clusters from which the node's cluster was recovered or
	// restored. It is empty until that cluster has served; see successor.go.
	Ancestors []string `msgpack:",omitempty"`
	// RecoveredFrom lists the ancestors from which only recoveries lead to the node's cluster.
	RecoveredFrom []string `msgpack:",omitempty"`
	// Joined means that a leader has admitted the node, so its own data did not create the cluster.
	Joined bool `msgpack:",omitempty"`
}

// lists reports whether address is in the node's configuration.
func (h Hello) lists(address string) bool { return slices.Contains(h.Members, address) }

// isStarting reports whether the node has data, but has not loaded its configuration yet.
func (h Hello) isStarting() bool { return !h.Cluster.IsZero() && len(h.Members) == 0 }
