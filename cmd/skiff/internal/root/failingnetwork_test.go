package root_test

import (
	"context"
	"net"
	"sync"
	"syscall"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff"
)

// networkFault is what happens at the Nth read or write of a command.
type networkFault string

const (
	cut       networkFault = "cut"       // the open connections break, and new ones work
	outage    networkFault = "outage"    // the open connections break, and new ones are refused
	deadProxy networkFault = "proxy"     // the same, but a proxy accepts new ones and closes them
	stall     networkFault = "stall"     // nothing arrives any more
	interrupt networkFault = "interrupt" // the user presses Ctrl-C
)

// failingNetwork is a transport that counts the reads and writes of all its connections.
type failingNetwork struct {
	skiff.Transport
	fault     networkFault
	interrupt func()

	mu    sync.Mutex
	left  int // reads and writes until the fault begins
	conns []net.Conn
}

func (n *failingNetwork) hasFailed() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.left <= 0
}

// count counts a read or write, and reports whether its data is lost.
func (n *failingNetwork) count() (lost bool) {
	n.mu.Lock()
	defer n.mu.Unlock()

	n.left--
	switch {
	case n.fault == stall:
		return n.left <= 0
	case n.left != 0:
		return false
	case n.fault == interrupt:
		n.interrupt()
		return false
	}

	for _, c := range n.conns {
		_ = c.Close()
	}
	return true
}

func (n *failingNetwork) Dial(ctx context.Context, address multiaddr.Multiaddr) (net.Conn, error) {
	c, err := n.Transport.Dial(ctx, address)
	if err != nil {
		return nil, err
	}

	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case n.left <= 0 && n.fault == outage:
		_ = c.Close()
		return nil, syscall.ECONNREFUSED
	case n.left <= 0 && n.fault == deadProxy:
		_ = c.Close()
		return closedByProxy(), nil
	}
	n.conns = append(n.conns, c)
	return countedConn{c, n}, nil
}

// closedByProxy returns a connection that accepts one message, and then returns io.EOF.
func closedByProxy() net.Conn {
	client, proxy := net.Pipe()
	go func() {
		_, _ = proxy.Read(make([]byte, 64<<10))
		_ = proxy.Close()
	}()
	return client
}

type countedConn struct {
	net.Conn
	network *failingNetwork
}

func (c countedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	for err == nil && c.network.count() {
		n, err = c.Conn.Read(b)
	}
	return n, err
}

func (c countedConn) Write(b []byte) (int, error) {
	if c.network.count() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}
