package root

import (
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"sync"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff/internal/rpc/sockets"
)

// demoNetwork tracks the connections and partitions between the nodes of a demo. A network link is
// identified by the indexes of its two nodes in addresses, lower index first. It is safe for
// concurrent use.
type demoNetwork struct {
	addresses []string

	mu   sync.Mutex
	cut  map[[2]int]bool // partitioned links
	open map[*demoConn]struct{}
}

// Cuts returns the partitioned links. It implements console.Playground.
func (n *demoNetwork) Cuts() [][2]int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Collect(maps.Keys(n.cut))
}

// Cut partitions the link between nodes a and b and closes its connections, or heals the link if
// cut is false. a must be lower than b. It implements console.Playground.
func (n *demoNetwork) Cut(a, b int, cut bool) {
	link := [2]int{a, b}
	n.mu.Lock()
	defer n.mu.Unlock()
	if !cut {
		delete(n.cut, link)
		return
	}
	n.cut[link] = true
	for c := range n.open {
		if c.link == link {
			_ = c.Conn.Close() // both nodes notice the close
		}
	}
}

// isolate partitions the node with the given index from all others.
func (n *demoNetwork) isolate(node int) {
	for _, link := range n.linksOf(node) {
		n.Cut(link[0], link[1], true)
	}
}

// isolated reports whether the node with the given index is partitioned from all others.
func (n *demoNetwork) isolated(node int) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return !slices.ContainsFunc(n.linksOf(node), func(link [2]int) bool { return !n.cut[link] })
}

func (n *demoNetwork) linksOf(node int) (links [][2]int) {
	for other := range n.addresses {
		if other != node {
			links = append(links, [2]int{min(node, other), max(node, other)})
		}
	}
	return links
}

// heal heals all partitions.
func (n *demoNetwork) heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.cut)
}

// demoTransport is the transport of one demo node: real sockets, but with simulated partitions.
type demoTransport struct {
	sockets.Transport
	*demoNetwork
	node int // index in addresses
}

// demoConn is a connection from one node to another.
type demoConn struct {
	net.Conn
	network *demoNetwork
	link    [2]int // indexes of the two nodes, lower first
}

// Dial connects to another node, unless the link is partitioned. It registers the connection, so
// that Cut can close it.
func (t demoTransport) Dial(ctx context.Context, address multiaddr.Multiaddr) (net.Conn, error) {
	conn, err := t.Transport.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	to := slices.Index(t.addresses, address.String())
	link := [2]int{min(t.node, to), max(t.node, to)}
	c := &demoConn{conn, t.demoNetwork, link}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.cut[c.link] {
		return nil, errors.Join(errors.New("the network link is partitioned"), conn.Close())
	}
	t.open[c] = struct{}{}
	return c, nil
}

// Close unregisters the connection and closes it.
func (c *demoConn) Close() error {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	delete(c.network.open, c)
	return c.Conn.Close()
}
