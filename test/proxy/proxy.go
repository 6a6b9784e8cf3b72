// Package proxy degrades links between hosts. A proxy accepts connections on behalf of a host,
// forwards their data through a [memnet.Network] of adjustable quality, and connects to the host
// from the alias address of the client's host.
package proxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/test/netlab"
)

// dialTimeout is longer than any client waits for a connection.
const dialTimeout = 10 * time.Second

// Proxy forwards connections between the hosts of a lab. Its methods may be called concurrently.
type Proxy struct {
	lab     *netlab.Lab
	network *memnet.Network
	working sync.WaitGroup
	over    context.Context
	end     context.CancelFunc

	mu   sync.Mutex
	open map[io.Closer]struct{} // all open listeners and connections; nil after Close
}

// New returns a proxy with perfect links. The random effects of other links depend on the seed.
func New(lab *netlab.Lab, seed uint64) *Proxy {
	p := &Proxy{lab: lab, network: memnet.NewSeeded(seed), open: map[io.Closer]struct{}{}}
	p.over, p.end = context.WithCancel(context.Background())
	return p
}

// Serve forwards connections from a port of the host's alias to the same port of the host.
func (p *Proxy) Serve(h *netlab.Host, port uint16) error {
	place := netip.AddrPortFrom(h.Alias(), port)
	outer, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(place))
	if err != nil {
		return fmt.Errorf("proxy for host %d: %w", h.Number(), err)
	}

	inside := multiaddr.StringCast(fmt.Sprintf("/ip4/%s/tcp/%d", h.Alias(), port))
	inner, err := p.network.Host(h.IP().String()).Listen(p.over, inside)
	if err != nil {
		return errors.Join(fmt.Errorf("proxy for host %d: %w", h.Number(), err), outer.Close())
	}

	p.accept(outer, func(c net.Conn) (net.Conn, error) {
		from := p.lab.ByIP(c.RemoteAddr().(*net.TCPAddr).AddrPort().Addr())
		return p.network.Host(from.IP().String()).Dial(p.over, inside)
	})

	p.accept(inner, func(c net.Conn) (net.Conn, error) {
		ip, err := netip.ParseAddr(c.RemoteAddr().String())
		if err != nil {
			return nil, err
		}
		from := netip.AddrPortFrom(p.lab.ByIP(ip).Alias(), 0)
		d := net.Dialer{LocalAddr: net.TCPAddrFromAddrPort(from), Timeout: dialTimeout}
		return d.DialContext(p.over, "tcp", netip.AddrPortFrom(h.IP(), port).String())
	})
	return nil
}

// Degrade sets the quality of all links, also for open connections.
func (p *Proxy) Degrade(l memnet.Link) { p.network.SetLinks(l) }

// Close closes all listeners and connections.
func (p *Proxy) Close() error {
	p.end()

	p.mu.Lock()
	open := p.open
	p.open = nil
	p.mu.Unlock()

	var errs []error
	for c := range open {
		errs = append(errs, c.Close())
	}
	p.working.Wait()
	return errors.Join(errs...)
}

// accept forwards each accepted connection to the connection that dial returns for it.
func (p *Proxy) accept(l net.Listener, dial func(net.Conn) (net.Conn, error)) {
	if !p.track(l) {
		return
	}
	p.working.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return // the listener was closed
			}
			p.working.Go(func() { p.forward(c, dial) })
		}
	})
}

// forward dials the far side, and copies data in both directions until either connection is closed.
func (p *Proxy) forward(near net.Conn, dial func(net.Conn) (net.Conn, error)) {
	if !p.track(near) {
		return
	}
	defer p.drop(near)

	far, err := dial(near)
	if err != nil || !p.track(far) {
		return
	}
	defer p.drop(far)

	back := make(chan struct{})
	go func() {
		defer close(back)
		_, _ = io.Copy(near, far) // both ends notice the error
		p.drop(near)
		p.drop(far)
	}()
	_, _ = io.Copy(far, near)
	p.drop(near)
	p.drop(far)
	<-back
}

// track registers a listener or connection for Close. After Close, it closes c and returns false.
func (p *Proxy) track(c io.Closer) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.open == nil {
		_ = c.Close() // the caller has given up
		return false
	}
	p.open[c] = struct{}{}
	return true
}

// drop closes a registered connection, once.
func (p *Proxy) drop(c io.Closer) {
	p.mu.Lock()
	_, open := p.open[c]
	delete(p.open, c)
	p.mu.Unlock()
	if open {
		_ = c.Close() // unsent data is lost, as on a network
	}
}
