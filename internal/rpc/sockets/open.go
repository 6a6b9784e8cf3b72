package sockets

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"

	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/skiffdb/skiff/internal/rpc/address"
)

// ListenAll calls listen for each address, and merges the listeners. The IPv6 wildcard address
// (/ip6/::) also serves IPv4, so ListenAll skips an IPv4 wildcard address with the same port.
func ListenAll(
	ctx context.Context, listen func(context.Context, multiaddr.Multiaddr) (net.Listener, error), addresses []string,
) (net.Listener, error) {
	var open []net.Listener
	for _, a := range addresses {
		addr, err := address.Parse(a)
		if err != nil {
			return nil, errors.Join(err, CloseAll(open))
		}
		port, _ := addr.ValueForProtocol(multiaddr.P_TCP)
		ipv6Wildcard := "/ip6/::/tcp/" + port
		isOtherWildcard := manet.IsIPUnspecified(addr) && addr.String() != ipv6Wildcard
		if isOtherWildcard && slices.Contains(addresses, ipv6Wildcard) {
			continue
		}
		l, err := listen(ctx, addr)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("listen on %s: %w", addr, err), CloseAll(open))
		}
		open = append(open, l)
	}
	return Join(open...), nil
}
