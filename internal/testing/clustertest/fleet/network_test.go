package fleet_test

import (
	"context"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/memnet"
)

type transport struct {
	skiff.Transport
	w       *world
	process *container
}

// Dial gets no reply from an address without a pod. A pod's name follows the pod with a lag.
func (t transport) Dial(ctx context.Context, a multiaddr.Multiaddr) (net.Conn, error) {
	t.w.dials.Add(1)
	for {
		var exists, resolves bool
		t.w.locked(func() {
			p := t.w.byAddress[a.String()]
			exists = p != nil && p.deleted.IsZero() && !p.lost
			resolves = strings.HasPrefix(a.String(), "/ip4") || p != nil && t.w.listed(p)
		})
		if !resolves {
			return nil, &net.DNSError{Err: "no such host", Name: a.String(), IsNotFound: true}
		}
		if exists && !t.process.dead.Load() {
			c, err := t.Transport.Dial(ctx, a)
			if err != nil {
				return nil, err
			}
			return &conn{Conn: c, transport: t}, nil
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(time.Second):
		}
	}
}

func (t transport) Listen(ctx context.Context, a multiaddr.Multiaddr) (net.Listener, error) {
	l, err := t.Transport.Listen(ctx, a)
	return listener{l, t}, err
}

type listener struct {
	net.Listener
	transport transport
}

func (l listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &conn{Conn: c, transport: l.transport}, nil
}

// conn sends nothing once its process is dead.
type conn struct {
	net.Conn
	transport transport
	abandoned atomic.Bool
}

func (c *conn) Write(b []byte) (int, error) {
	if c.transport.process.dead.Load() {
		return 0, net.ErrClosed
	}
	return c.Conn.Write(b)
}

func (c *conn) Read(b []byte) (int, error) {
	if c.abandoned.Load() {
		return 0, net.ErrClosed
	}
	n, err := c.Conn.Read(b)
	if c.abandoned.Load() {
		return 0, net.ErrClosed
	}
	return n, err
}

// Close leaves the connection of a failed machine open for a minute.
func (c *conn) Close() error {
	if !c.transport.process.silent.Load() {
		return c.Conn.Close()
	}
	if !c.abandoned.Swap(true) {
		_ = c.SetDeadline(time.Unix(1, 0))
		time.AfterFunc(time.Minute, func() { _ = c.Conn.Close() })
	}
	return nil
}

func (w *world) listed(p *pod) bool {
	return time.Since(p.created) >= w.lag && (p.deleted.IsZero() || time.Since(p.deleted) < w.lag)
}

// headlessService is a headless service.
type headlessService struct {
	w    *world
	sets []*workload
}

func (s headlessService) Discover(context.Context) (all []string, _ error) {
	s.w.locked(func() {
		for _, set := range s.sets {
			for _, p := range set.where(s.w.listed) {
				all = append(all, p.address)
			}
		}
	})
	slices.Sort(all)
	return slices.Compact(all), nil
}

// linkRegions puts a round trip of 80 ms between a pod and those of other regions.
func (w *world) linkRegions(p *pod) {
	distant := memnet.Link{Delay: 40 * time.Millisecond}
	for _, other := range w.byAddress {
		if other.set.region != p.set.region {
			w.net.SetLink(p.address, other.address, distant)
			w.net.SetLink(other.address, p.address, distant)
		}
	}
}
