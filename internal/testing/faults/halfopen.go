package faults

import (
	"context"
	"errors"
	"math"
	"net"
	"os"
	"sync"
	"time"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff"
)

// halfOpen is a transport that simulates clients which vanish at an arbitrary point. Each
// connection sends and reads only a limited number of bytes, and is never closed by the client. The
// node must close it.
type halfOpen struct {
	skiff.Transport
	g            *greedyHost
	sends, reads int
}

const unlimited = math.MaxInt

// Dial implements skiff.Transport.
func (r halfOpen) Dial(ctx context.Context, address multiaddr.Multiaddr) (net.Conn, error) {
	c, err := r.Transport.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	r.g.leaveOpen(c)
	return &halfOpenConn{Conn: c, sends: r.sends, reads: r.reads, closed: make(chan struct{})}, nil
}

// halfOpenConn is a connection of a halfOpen transport.
type halfOpenConn struct {
	net.Conn
	sends  int // bytes left to send; used by one writer at a time
	reads  int // bytes left to read; used by one reader at a time
	closed chan struct{}
	once   sync.Once
}

// Write implements net.Conn. It discards the bytes beyond the limit, and reports success.
func (c *halfOpenConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b[:min(len(b), c.sends)])
	c.sends -= n
	if err != nil {
		return n, err
	}
	return len(b), nil
}

// Read implements net.Conn. At the limit it blocks until Close.
func (c *halfOpenConn) Read(b []byte) (int, error) {
	if c.reads == 0 {
		<-c.closed
		return 0, net.ErrClosed
	}
	n, err := c.Conn.Read(b[:min(len(b), c.reads)])
	c.reads -= n
	return n, err
}

// Close implements net.Conn. It unblocks the client's reads, but leaves the connection open.
func (c *halfOpenConn) Close() error {
	c.once.Do(func() {
		close(c.closed)
		_ = c.SetReadDeadline(time.Now()) // interrupts a pending Read
	})
	return nil
}

// maxHold is the longest time that a node may keep an idle connection.
const maxHold = 30 * time.Second

// leaveOpen records a connection that its node must close.
func (g *greedyHost) leaveOpen(c net.Conn) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.conns = append(g.conns, c)
}

// cleanup closes all clients, and checks that the nodes close the abandoned connections within
// maxHold.
func (g *greedyHost) cleanup() {
	for _, db := range g.handles {
		_ = db.Close() // the cluster may have closed it
	}

	deadline, stillOpen := time.Now().Add(maxHold), 0
	for _, c := range g.conns {
		if err := c.SetReadDeadline(deadline); err != nil {
			continue // already closed
		}

		var err error
		for buf := make([]byte, 64<<10); err == nil; {
			_, err = c.Read(buf)
		}
		if errors.Is(err, os.ErrDeadlineExceeded) {
			stillOpen++
		}
		_ = c.Close()
	}

	if stillOpen > 0 {
		g.scene.Wrong("%s: %d of %d connections on which nothing happens are open after %v",
			g.name, stillOpen, len(g.conns), maxHold)
	}
}
