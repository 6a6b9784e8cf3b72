package faults

import (
	"context"
	"net"
	"sync"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff"
)

// crashedClient is the transport of a client process that exits without closing its DB. After exit,
// nothing that the DB sends reaches the network.
type crashedClient struct {
	skiff.Transport

	mu     sync.Mutex
	exited bool
	conns  []net.Conn
}

// Dial implements skiff.Transport.
func (m *crashedClient) Dial(ctx context.Context, address multiaddr.Multiaddr) (net.Conn, error) {
	c, err := m.Transport.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.exited {
		_ = c.Close()
		return nil, net.ErrClosed
	}
	m.conns = append(m.conns, c)
	return c, nil
}

// exit simulates the exit of the process: the OS closes its connections.
func (m *crashedClient) exit() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.exited = true
	for _, c := range m.conns {
		_ = c.Close()
	}
}
