package discover

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/dnscache"
)

// These DNS caches are shared by all sources in the process.
var (
	hostAddresses = dnscache.New(func(ctx context.Context, host string) ([]netip.Addr, error) {
		return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	})
	srvRecords = dnscache.New(func(ctx context.Context, name string) ([]*net.SRV, error) {
		_, records, err := net.DefaultResolver.LookupSRV(ctx, "", "", name)
		if len(records) > 0 {
			err = nil // the error only reports other, invalid records
		}
		return records, err
	})
)

// hosts is the source dns:HOST:PORT, which finds all IP addresses of a host. group is "", or the
// suffix "/NAME" that selects a Raft group on that port; see [skiff.Network].
type hosts struct{ host, port, group string }

func newDNS(hostPort, group string) (skiff.Discoverer, error) {
	if _, err := address.Canonical(hostPort); err != nil {
		return nil, err
	}
	host, port, err := net.SplitHostPort(hostPort)
	return hosts{host, port, group}, err
}

// Discover implements skiff.Discoverer.
func (d hosts) Discover(ctx context.Context) ([]string, error) {
	ips, err := hostAddresses.Get(ctx, d.host)
	all := make([]string, len(ips))
	for i, ip := range ips {
		all[i] = net.JoinHostPort(ip.Unmap().String(), d.port) + d.group
	}
	slices.Sort(all)
	return slices.Compact(all), err
}

// errIPAddresses means that a source returns IP addresses, which the certificates do not match.
var errIPAddresses = errors.New("the source returns IP addresses, but certificates contain host names: " +
	"set MemberName (--tls-member-name) to a name that all members' certificates have, or use an srv source")

// CheckTLS refuses certificate files without MemberName, because they do not contain the discovered IP
// addresses. Package skiff calls it; see [skiff.Discoverer].
func (d hosts) CheckTLS(t *skiff.TLS) error {
	if t != nil && t.MemberName == "" && t.SecretFile == "" {
		return fmt.Errorf("dns:%s:%s with TLS: %w", d.host, d.port, errIPAddresses)
	}
	return nil
}

// srv is the source srv:NAME, which finds the hosts and ports in SRV records. group is "", or the
// suffix "/NAME" that selects a Raft group.
type srv struct{ name, group string }

// Discover implements skiff.Discoverer.
func (s srv) Discover(ctx context.Context) ([]string, error) {
	records, err := srvRecords.Get(ctx, s.name)
	var all []string
	for _, r := range records {
		if r.Target != "." { // RFC 2782: the name offers no service
			all = append(all, net.JoinHostPort(strings.TrimSuffix(r.Target, "."), strconv.Itoa(int(r.Port)))+s.group)
		}
	}

	if len(records) > 0 && len(all) == 0 {
		return nil, fmt.Errorf("srv:%s: the name offers no service: its record has the target \".\"", s.name)
	}
	return all, err
}
