package skifftest

import (
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/testing/memnet"
)

// Client stands for the host of [Cluster.Client] in methods that take the node numbers of a network
// link.
const Client = -1

const clientHost = "client"

// Link is the quality of one direction between two hosts. The zero value is a perfect link. Nodes
// see the effects through TCP: bytes arrive once and in order, but late, and a connection fails if
// too many packets are lost.
type Link struct {
	Delay     time.Duration // latency of each packet
	Jitter    time.Duration // maximum additional delay, at random
	Drop      float64       // probability of packet loss; retransmissions follow after 200, 400, … ms
	Duplicate float64       // probability that a packet is duplicated, which costs bandwidth
	Reorder   float64       // probability that a packet is overtaken by others, which then wait for it
	Bandwidth int           // bytes per second; 0 means unlimited
}

// Transport returns the network as seen from a host, for nodes and clients that the test creates
// itself. The test must close them before it returns. Each name is a separate host. A client whose
// host is a node's [Cluster.Address] uses that node's links, and the host "client" is [Client]. Only
// [Cluster.Outages] cuts the links of other hosts.
func (c *Cluster) Transport(host string) skiff.Transport {
	name, _ := address.SplitGroup(host)
	return c.net.Host(name)
}

// host returns the name of node i, or of [Client], in the simulated network.
func (c *Cluster) host(i int) string {
	c.t.Helper()
	if i == Client {
		return clientHost
	}
	c.mustMember(i)
	return machineAddress(i)
}

// Partition cuts all links between nodes of different groups, in both directions, and all links of
// nodes in no group. [Client] reaches all nodes unless it is in a group too. All earlier cuts are
// healed first. A node that is added later reaches all others.
func (c *Cluster) Partition(groups ...[]int) {
	c.t.Helper()
	var hosts []string
	for _, i := range c.Members() {
		hosts = append(hosts, machineAddress(i))
	}
	groupHosts := make([][]string, len(groups))
	seen := map[int]bool{}
	for g, nodes := range groups {
		for _, i := range nodes {
			if seen[i] {
				c.t.Fatalf("%d is in two groups", i)
			}
			seen[i] = true
			groupHosts[g] = append(groupHosts[g], c.host(i))
		}
	}
	if seen[Client] {
		hosts = append(hosts, clientHost)
	}
	c.net.Partition(hosts, groupHosts...)
}

// Cut cuts one direction of a link, in addition to earlier cuts: packets are lost silently. Either
// end may be [Client].
func (c *Cluster) Cut(from, to int) {
	c.t.Helper()
	c.net.Cut(c.host(from), c.host(to))
}

// Shield puts a node behind a firewall until Heal: outgoing connections work, and incoming
// connections fail. Existing incoming connections are reset.
func (c *Cluster) Shield(i int) {
	c.t.Helper()
	c.net.Shield(c.host(i))
}

// SetMTU makes a node's links silently drop packets larger than bytes, until Heal. Heartbeats then
// pass, but large log entries do not.
func (c *Cluster) SetMTU(i, bytes int) {
	c.t.Helper()
	c.net.SetMTU(c.host(i), bytes)
}

// SetLink sets the quality of one direction of a link. Either end may be [Client].
func (c *Cluster) SetLink(from, to int, l Link) {
	c.t.Helper()
	c.net.SetLink(c.host(from), c.host(to), memnet.Link(l))
}

// SetLinks sets the quality of all links that SetLink has not set, including the links of clients.
func (c *Cluster) SetLinks(l Link) { c.net.SetLinks(memnet.Link(l)) }

// Heal makes all links perfect, and removes firewalls. Connections over links that were cut are
// reset, as if the hosts had timed out.
func (c *Cluster) Heal() { c.net.Heal() }
