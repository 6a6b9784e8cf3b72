// Package netlab creates hosts on one machine: network namespaces with their own addresses,
// connected by a bridge. Links can be cut in one direction, and hosts can be disconnected. It needs
// root, and the tools ip and nft.
package netlab

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
)

// Outside is the number of the machine itself, on which clients run.
const Outside = 0

// maxHosts is the maximum number of hosts in a lab. Each host also has an alias address.
const maxHosts = 99

// Lab is a separate network with hosts. Its methods may be called concurrently.
type Lab struct {
	prefix string // name prefix of the lab's namespaces
	port   string // the machine's interface in the lab
	subnet netip.Prefix

	mu    sync.Mutex // serializes changes
	hosts []*Host    // by number; Outside has no namespace
}

// Host is a host in a [Lab].
type Host struct {
	lab       *Lab
	number    int
	namespace string
}

var labs atomic.Int64 // number of labs that this process has created

// New creates a lab without hosts.
func New() (*Lab, error) {
	subnet, err := freeSubnet()
	if err != nil {
		return nil, err
	}

	octets := subnet.Addr().As4()
	l := &Lab{
		prefix: fmt.Sprintf("lab%d-", labs.Add(1)),
		port:   fmt.Sprintf("lab-%d-%d", octets[1], octets[2]), // other processes have other subnets
		subnet: subnet,
	}
	l.hosts = []*Host{{lab: l, number: Outside}}

	hub := l.hub()
	err = ip(
		"netns add "+hub,
		"-n "+hub+" link add bridge type bridge",
		"-n "+hub+" link set bridge up",
		"link add "+l.port+" type veth peer name outside netns "+hub,
		"-n "+hub+" link set outside master bridge up",
		"address add "+l.hosts[Outside].prefix()+" dev "+l.port,
		"link set "+l.port+" up",
	)
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

// hub is the namespace of the bridge.
func (l *Lab) hub() string { return l.prefix + "hub" }

// AddHost adds a host.
func (l *Lab) AddHost() (*Host, error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	h := &Host{lab: l, number: len(l.hosts)}
	if h.number > maxHosts {
		return nil, fmt.Errorf("a lab has no more than %d hosts", maxHosts)
	}
	h.namespace = fmt.Sprintf("%s%d", l.prefix, h.number)
	l.hosts = append(l.hosts, h)

	port := fmt.Sprintf("port%d", h.number)
	err := ip(
		"netns add "+h.namespace,
		"link add eth0 netns "+h.namespace+" type veth peer name "+port+" netns "+l.hub(),
		"-n "+l.hub()+" link set "+port+" master bridge up",
		"-n "+h.namespace+" link set lo up",
		"-n "+h.namespace+" address add "+h.prefix()+" dev eth0",
		"-n "+h.namespace+" link set eth0 up",
		"address add "+netip.PrefixFrom(h.Alias(), l.subnet.Bits()).String()+" dev "+l.port,
	)
	if err != nil {
		return nil, err
	}
	return h, h.nft(cutRules)
}

// Outside returns the machine itself as a host.
func (l *Lab) Outside() *Host { return l.hosts[Outside] }

// Close removes the lab. No process may be running in it.
func (l *Lab) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	var err error
	if _, missing := net.InterfaceByName(l.port); missing == nil {
		err = ip("link delete " + l.port) // removal via its peer's namespace would be asynchronous
	}
	return errors.Join(err, removeNamespaces(func(name string) bool { return strings.HasPrefix(name, l.prefix) }))
}

// Number returns the host's number, from 1, or [Outside].
func (h *Host) Number() int { return h.number }

// IP returns the host's address.
func (h *Host) IP() netip.Addr { return h.address(h.number) }

// Alias returns an address of the machine itself, at which a proxy can stand in for the host.
// Partitions of the host also apply to its alias. The alias of [Outside] is its own address.
func (h *Host) Alias() netip.Addr {
	if h.number == Outside {
		return h.IP()
	}
	return h.address(h.number + maxHosts + 1)
}

func (h *Host) address(last int) netip.Addr {
	a := h.lab.subnet.Addr().As4()
	a[3] = byte(last)
	if last == Outside {
		a[3] = 254
	}
	return netip.AddrFrom4(a)
}

func (h *Host) prefix() string { return netip.PrefixFrom(h.IP(), h.lab.subnet.Bits()).String() }

// In wraps a command line so that it runs on the host.
func (h *Host) In(command ...string) []string {
	if h.number == Outside {
		return command
	}
	return append([]string{"nsenter", "--net=" + namespaceDir + h.namespace, "--"}, command...)
}

// ByIP returns the host with the address a, or the machine itself if no host has that address.
func (l *Lab) ByIP(a netip.Addr) *Host {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, h := range l.hosts {
		if h.IP() == a {
			return h
		}
	}
	return l.hosts[Outside]
}
