package sockets

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/skiffdb/skiff/internal/rpc/dnscache"
)

// lookups holds one DNS cache per network. All connections of the process share the caches.
var lookups = map[string]*dnscache.Lookups[[]netip.Addr]{
	"tcp":  newLookups("ip"),
	"tcp4": newLookups("ip4"),
	"tcp6": newLookups("ip6"),
}

// newLookups returns a DNS cache for an address family: "ip", "ip4" or "ip6".
func newLookups(family string) *dnscache.Lookups[[]netip.Addr] {
	return dnscache.New(func(ctx context.Context, host string) ([]netip.Addr, error) {
		return net.DefaultResolver.LookupNetIP(ctx, family, host)
	})
}

// dial connects to the path of a unix socket, or to a host and port.
func (Transport) dial(ctx context.Context, network, to string) (net.Conn, error) {
	d := &net.Dialer{KeepAlive: keepAlive}
	host, port, err := net.SplitHostPort(to)
	if network == "unix" || err != nil {
		return d.DialContext(ctx, network, to)
	}
	if _, err := netip.ParseAddr(host); err == nil { // an IP address needs no lookup
		return d.DialContext(ctx, network, to)
	}

	ips, err := lookups[network].Get(ctx, host)
	if err != nil {
		return nil, err
	}
	return dialFirst(ctx, d, network, ips, port)
}

// headStart is the Happy Eyeballs delay before the next address is also tried; see RFC 8305,
// section 5.
const headStart = 250 * time.Millisecond

// dialFirst dials a host's addresses with staggered starts, and returns the first connection.
func dialFirst(
	ctx context.Context, d *net.Dialer, network string, ips []netip.Addr, port string,
) (conn net.Conn, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var mu sync.Mutex // guards conn and err
	var dialling sync.WaitGroup
	for _, ip := range ips {
		done := make(chan struct{})
		dialling.Go(func() {
			defer close(done)
			c, dialErr := d.DialContext(ctx, network, net.JoinHostPort(ip.Unmap().String(), port))

			mu.Lock()
			defer mu.Unlock()
			switch {
			case dialErr != nil:
				err = cmp.Or(err, dialErr)
			case conn != nil:
				_ = c.Close() // another dial was faster
			default:
				conn = c
				cancel()
			}
		})

		select {
		case <-done:
		case <-time.After(headStart):
		}
		if ctx.Err() != nil {
			break
		}
	}

	dialling.Wait()
	if conn != nil {
		return conn, nil
	}
	return nil, err
}
