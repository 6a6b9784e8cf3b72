package memnet

import (
	"context"
	"fmt"
	"maps"
	"net"
	"slices"

	"github.com/multiformats/go-multiaddr"
)

// Host opens listeners and connections on behalf of one host.
type Host struct {
	network *Network
	name    string
}

// host is the state of a host.
type host struct {
	name         string
	down, frozen bool
	shielded     bool // see Network.Shield
	mtu          int  // see Network.SetMTU; 0: unlimited
}

func (n *Network) host(name string) *host {
	h := n.hosts[name]
	if h == nil {
		h = &host{name: name}
		n.hosts[name] = h
	}
	return h
}

// Host returns the network as seen from the named host. The result implements skiff.Transport.
func (n *Network) Host(name string) *Host { return &Host{n, name} }

// Hosts returns the sorted names of all hosts that have listened or dialled, or have had a fault.
func (n *Network) Hosts() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Sorted(maps.Keys(n.hosts))
}

// Network returns the host's network.
func (h *Host) Network() *Network { return h.network }

// Name returns the host's name in its network.
func (h *Host) Name() string { return h.name }

// Listen implements skiff.Transport.
func (h *Host) Listen(_ context.Context, address multiaddr.Multiaddr) (net.Listener, error) {
	l, err := h.network.listen(h.name, address.String())
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w", address, err)
	}
	return l, nil
}

// Dial implements skiff.Transport. Over a cut link it blocks until ctx is done. It does not wait
// for Accept.
func (h *Host) Dial(ctx context.Context, address multiaddr.Multiaddr) (net.Conn, error) {
	c, err := h.network.dial(ctx, h.name, address.String())
	if err != nil {
		return nil, fmt.Errorf("dial %s: %w", address, err)
	}
	return c, nil
}

// Down simulates the crash of a host: its listeners are closed, its connections are reset, and it
// can neither listen nor dial until Up. Before Up, everything that ran on it must have stopped.
func (n *Network) Down(name string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	h := n.host(name)
	h.down, h.frozen = true, false
	for _, l := range n.listeners {
		if l.host == h {
			l.close()
		}
	}
	for c := range n.conns {
		if c.host == h {
			c.abort()
		}
	}
	n.wakeDials()
}

// Up restarts a host after Down.
func (n *Network) Up(name string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.host(name).down = false
}

// Freeze suspends a host, like a process that was stopped by a signal. The host neither reads nor
// writes nor accepts. Data that is sent to it fills the buffers, and its dials block. Deadlines
// still expire. Close returns at once, but the peer is not notified.
func (n *Network) Freeze(name string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.host(name).frozen = true
}

// Thaw resumes a frozen host with its connections.
func (n *Network) Thaw(name string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	h := n.host(name)
	h.frozen = false
	for c := range n.conns {
		if c.host == h {
			c.finish()
			c.reading.Broadcast()
			c.writing.Broadcast()
		}
	}
	for _, l := range n.listeners {
		if l.host == h {
			l.accepting.Broadcast()
		}
	}
	n.wakeDials()
}
