package memnet

import (
	"context"
	"syscall"
	"time"

	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// Connection attempts are retried with exponential backoff, as on Linux.
const (
	dialTimeout  = time.Second // for the first attempt; doubles after each
	dialAttempts = 7
)

// dial connects to an address. It is called without the lock.
func (n *Network) dial(ctx context.Context, from, address string) (*conn, error) {
	timeout := dialTimeout
	for range dialAttempts {
		to, err := n.awaitRoute(ctx, from, address)
		if err != nil {
			return nil, err
		}

		took, lost := n.roundTrip(from, to)
		if lost {
			took = timeout
			timeout *= 2
		}
		if took > 0 && !syncutil.Sleep(ctx, took) {
			return nil, ctx.Err()
		}
		if lost {
			continue
		}

		if c, err := n.establish(from, address); c != nil || err != nil {
			return c, err
		}
	}
	return nil, syscall.ETIMEDOUT
}

// awaitRoute waits until no cut link, firewall or frozen dialer blocks the route to an address, and
// returns the name of the host at that address. It is called without the lock.
func (n *Network) awaitRoute(ctx context.Context, from, address string) (host string, err error) {
	for {
		n.mu.Lock()
		near, far, changed := n.host(from), n.addresses[address], n.changed
		down, blocked := near.down, near.frozen || far != nil && n.isBlocked(from, far)
		n.mu.Unlock()
		switch {
		case ctx.Err() != nil:
			return "", ctx.Err()
		case down:
			return "", syscall.ENETDOWN
		case blocked:
		case far == nil:
			return "", syscall.ECONNREFUSED
		default:
			return far.name, nil
		}

		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// isBlocked reports whether a firewall, or a cut in either direction, prevents from from connecting
// to to.
func (n *Network) isBlocked(from string, to *host) bool {
	return n.path(from, to.name).cut || n.path(to.name, from).cut || to.shielded && to.name != from
}

// roundTrip returns how long a packet and its reply take, and whether one of them is lost. It is
// called without the lock.
func (n *Network) roundTrip(from, to string) (took time.Duration, lost bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, p := range []*path{n.path(from, to), n.path(to, from)} {
		if p.perfect() {
			continue
		}
		l := p.behaviour()
		lost = lost || p.random.Float64() < l.Drop
		took += l.travel(p.random)
	}
	return took, lost
}

// establish connects to the listener at an address. It returns nil, nil if the route was blocked
// after awaitRoute returned. It is called without the lock.
func (n *Network) establish(from, address string) (*conn, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	near, l := n.host(from), n.listeners[address]
	switch {
	case near.down:
		return nil, syscall.ENETDOWN
	case near.frozen || n.isBlocked(from, n.addresses[address]):
		return nil, nil
	case l == nil:
		return nil, syscall.ECONNREFUSED
	}
	if err := n.path(from, l.host.name).dialErr; err != nil {
		return nil, err
	}

	c, far := n.connect(near, l.host)
	far.accepted = true
	l.backlog = append(l.backlog, far)
	l.accepting.Signal()
	return c, nil
}
