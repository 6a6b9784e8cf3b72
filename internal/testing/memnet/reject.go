package memnet

import "syscall"

// Reject resets the connections between two hosts, and refuses new ones until Heal. To each host, the
// other then looks like a dead process.
func (n *Network) Reject(a, b string) {
	n.FailDials(a, b, syscall.ECONNREFUSED)
	n.FailDials(b, a, syscall.ECONNREFUSED)
	n.Reset(a, b)
	n.Reset(b, a)
}

// FailDials makes the dials from one host to another return err after a round trip, until Heal. Open
// connections keep working.
func (n *Network) FailDials(from, to string, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.path(from, to).dialErr = err
}

// Reset resets the connections that one host has opened to another.
func (n *Network) Reset(from, to string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, s := range n.streamsOver(n.path(from, to)) {
		if !s.source.accepted {
			s.source.abort()
		}
	}
}
