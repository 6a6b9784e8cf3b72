package discover

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/mdns"
	"github.com/miekg/dns"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

const (
	service   = "_skiff._tcp"
	nameField = "name=" // prefix of the TXT string with the announced name
	ipField   = "ip="   // prefix of the TXT string with the IP address in the node's own address

	// queryTimeout is how long a query waits for responses.
	queryTimeout = 500 * time.Millisecond
	// maxAnswers limits the responses that are read per query. It exceeds the number of nodes
	// expected in a local network.
	maxAnswers = 256
	// maxEndpoints limits the addresses that are taken from one response.
	maxEndpoints = 256
	// interfaceInterval is the interval between checks for changed network interfaces.
	interfaceInterval = 10 * time.Second
)

var validName = regexp.MustCompile(`^[A-Za-z0-9._-]{1,63}$`)

// discardLog keeps the mdns library from writing to the program's log.
var discardLog = log.New(io.Discard, "", 0)

// errNoMulticast means that multicastInterfaces has found none.
var errNoMulticast = errors.New("no network interface allows multicast and has an IP address that is not link-local")

// multicast is the source mdns:NAME, which finds the nodes in the local network that announce a
// name. group is "", or the suffix "/NAME" that selects a Raft group.
type multicast struct{ name, group string }

// CheckTLS requires TLS with a secret or MemberName, and without AllowPlain. Package skiff calls
// it; see [skiff.Discoverer].
func (m multicast) CheckTLS(t *skiff.TLS) error {
	switch {
	case t == nil || t.AllowPlain:
		return fmt.Errorf("mdns:%s needs TLS: any host in the local network can respond, "+
			"so members must be authenticated by certificates", m.name)
	case t.MemberName == "" && t.SecretFile == "":
		return fmt.Errorf("mdns:%s: %w", m.name, errIPAddresses)
	}
	return nil
}

// Discover queries all multicast interfaces in parallel, over IPv4 and IPv6, and returns the
// addresses of the nodes that announce the name. It fails only if no query could be sent.
func (m multicast) Discover(ctx context.Context) ([]string, error) {
	ifaces, err := multicastInterfaces()
	if err != nil {
		return nil, err
	}

	var found []endpoint
	var firstErr error
	succeeded := 0
	var mu sync.Mutex
	var queries sync.WaitGroup
	for _, iface := range ifaces {
		// Many machines have the same address on a bridge, such as Docker's 172.17.0.1. If another
		// machine announces it, a dial would reach this machine, and maybe another cluster's node.
		ignored := addressesOfOthers(ifaces, iface)

		for _, network := range []string{"udp4", "udp6"} {
			if !iface.hasAddressFor(network) {
				continue
			}
			queries.Go(func() {
				answers, err := sendQuery(ctx, network, &iface.Interface)

				mu.Lock()
				defer mu.Unlock()
				if err != nil {
					firstErr = cmp.Or(firstErr, err)
					return
				}
				succeeded++
				for _, a := range answers {
					found = append(found, m.endpointsIn(a, iface.subnets, ignored)...)
				}
			})
		}
	}
	queries.Wait()

	if succeeded > 0 {
		firstErr = nil // ignore interfaces that failed if any query worked
	}
	return m.addressesOf(found), firstErr
}

// sendQuery sends a query on one interface, and returns the responses that arrive within
// queryTimeout. It sends from an ephemeral port, so the nodes respond by unicast (RFC 6762, section
// 6.7), and no multicast route is needed.
func sendQuery(ctx context.Context, network string, iface *net.Interface) (answers []*dns.Msg, err error) {
	conn, err := net.ListenUDP(network, nil)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }()

	mdnsAddr := &net.UDPAddr{IP: net.IPv4(224, 0, 0, 251), Port: 5353}
	if network == "udp4" {
		err = ipv4.NewPacketConn(conn).SetMulticastInterface(iface)
	} else {
		mdnsAddr = &net.UDPAddr{IP: net.ParseIP("ff02::fb"), Port: 5353, Zone: iface.Name}
		err = ipv6.NewPacketConn(conn).SetMulticastInterface(iface)
	}
	if err != nil {
		return nil, err
	}

	query := new(dns.Msg).SetQuestion(service+".local.", dns.TypePTR)
	query.RecursionDesired = false
	packed, err := query.Pack()
	if err != nil {
		return nil, err
	}
	if _, err := conn.WriteToUDP(packed, mdnsAddr); err != nil {
		return nil, err
	}

	if err := conn.SetReadDeadline(time.Now().Add(queryTimeout)); err != nil {
		return nil, err
	}
	interruptRead := func() { _ = conn.SetDeadline(time.Unix(1, 0)) } // a deadline in the past
	defer context.AfterFunc(ctx, interruptRead)()
	buf := make([]byte, 64<<10)
	for len(answers) < maxAnswers {
		n, err := conn.Read(buf)
		if err != nil {
			break // timed out or canceled
		}
		if answer := new(dns.Msg); answer.Unpack(buf[:n]) == nil && answer.Response {
			answers = append(answers, answer)
		}
	}
	return answers, nil
}

// endpoint is one of the addresses that a node announces.
type endpoint struct {
	ip     net.IP
	port   int
	nodeIP net.IP // in the node's own address; nil for a host name
	onLink bool   // ip is in a subnet of the interface that has sent the query
}

// endpointsIn returns the endpoints at which a response announces the name, except the ignored ones.
// A response can describe several service instances, as those of Avahi do. An instance has a TXT and
// an SRV record, whose target has the IP addresses (RFC 6763, sections 5 and 12.1).
func (m multicast) endpointsIn(answer *dns.Msg, subnets []*net.IPNet, ignored []net.IP) (found []endpoint) {
	var instances []*dns.SRV
	texts := map[string][]string{} // by instance
	ips := map[string][]net.IP{}   // by host
	for _, record := range slices.Concat(answer.Answer, answer.Extra) {
		owner := dns.CanonicalName(record.Header().Name)
		switch r := record.(type) {
		case *dns.SRV:
			instances = append(instances, r)
		case *dns.TXT:
			texts[owner] = append(texts[owner], r.Txt...)
		case *dns.A:
			ips[owner] = append(ips[owner], r.A)
		case *dns.AAAA:
			ips[owner] = append(ips[owner], r.AAAA)
		}
	}

	for _, instance := range instances {
		text := texts[dns.CanonicalName(instance.Hdr.Name)]
		if !slices.Contains(text, nameField+m.name) {
			continue
		}
		for _, ip := range ips[dns.CanonicalName(instance.Target)] {
			if len(found) < maxEndpoints && canBeDialled(ip) && !slices.ContainsFunc(ignored, ip.Equal) {
				found = append(found, endpoint{
					ip:     ip,
					port:   int(instance.Port),
					nodeIP: nodeIPIn(text),
					onLink: slices.ContainsFunc(subnets, func(n *net.IPNet) bool { return n.Contains(ip) }),
				})
			}
		}
	}
	return found
}

// nodeIPIn returns the IP address in a TXT record such as ["name=shop", "ip=10.0.0.1"], or nil.
func nodeIPIn(text []string) net.IP {
	for _, field := range text {
		if ip, ok := strings.CutPrefix(field, ipField); ok {
			return net.ParseIP(ip)
		}
	}
	return nil
}

// addressesOf returns the addresses to dial, sorted. A node announces all addresses of its machine,
// but may listen only on its own, and another cluster's node may have the same port on a second one.
// So the others count only if the node's own is not on a link of this machine.
func (m multicast) addressesOf(found []endpoint) (addresses []string) {
	format := func(ip net.IP, port int) string { return net.JoinHostPort(ip.String(), strconv.Itoa(port)) + m.group }
	onLink := map[string]bool{}
	for _, e := range found {
		if e.onLink {
			onLink[format(e.ip, e.port)] = true
		}
	}

	for _, e := range found {
		if onLink[format(e.nodeIP, e.port)] {
			e.ip = e.nodeIP
		}
		addresses = append(addresses, format(e.ip, e.port))
	}
	slices.Sort(addresses)
	return slices.Compact(addresses)
}

// canBeDialled reports whether an IP address identifies the same host throughout a network. A
// link-local address does not: it needs an interface name.
func canBeDialled(ip net.IP) bool { return ip.IsGlobalUnicast() }

// networkInterface is a multicast-capable interface, with the addresses that other hosts can dial.
type networkInterface struct {
	net.Interface
	ips     []net.IP
	subnets []*net.IPNet // of ips
}

// hasAddressFor reports whether the interface has an address for a network, udp4 or udp6.
func (i *networkInterface) hasAddressFor(network string) bool {
	return slices.ContainsFunc(i.ips, func(ip net.IP) bool { return (ip.To4() != nil) == (network == "udp4") })
}

// addressesOfOthers returns the addresses that other interfaces have, and one does not.
func addressesOfOthers(all []networkInterface, one networkInterface) (ips []net.IP) {
	for _, iface := range all {
		ips = append(ips, iface.ips...)
	}
	return slices.DeleteFunc(ips, func(ip net.IP) bool { return slices.ContainsFunc(one.ips, ip.Equal) })
}

// multicastInterfaces returns the interfaces that are up, support multicast, are not loopback, and
// have an address that other hosts can dial. If there are none, the error is errNoMulticast.
func multicastInterfaces() (all []networkInterface, err error) {
	system, err := net.Interfaces()
	if err != nil {
		return nil, err
	}

	for _, iface := range system {
		addresses, err := iface.Addrs()
		if err != nil || iface.Flags&net.FlagUp == 0 ||
			iface.Flags&net.FlagMulticast == 0 || iface.Flags&net.FlagLoopback != 0 {
			continue
		}

		one := networkInterface{Interface: iface}
		for _, a := range addresses {
			if n, ok := a.(*net.IPNet); ok && canBeDialled(n.IP) {
				one.ips, one.subnets = append(one.ips, n.IP), append(one.subnets, n)
			}
		}
		if len(one.ips) > 0 {
			all = append(all, one)
		}
	}

	if len(all) == 0 {
		return nil, errNoMulticast
	}
	return all, nil
}

// Announce advertises a node by multicast DNS under the cluster's name. It runs until ctx is done,
// and then returns the context's error. On each network interface it announces that interface's
// addresses, with the port of addr. It fails at once if no interface supports multicast. The name
// is visible to the whole local network.
//
// If addr has one of those IP addresses, the nodes and clients in its subnet dial only that one.
func Announce(ctx context.Context, name, addr string) error {
	if !validName.MatchString(name) {
		return fmt.Errorf("announce %q: a name has up to 63 letters, digits, '-', '_' and '.'", name)
	}
	ip, port, err := splitAddress(addr)
	if err != nil {
		return fmt.Errorf("announce %s: %w", name, err)
	}

	a := announcer{text: []string{nameField + name}, port: port, servers: map[string]*mdns.Server{}}
	if ip != nil {
		a.text = append(a.text, ipField+ip.String())
	}
	defer func() { _ = a.update(nil) }() // stops all servers
	ticker := time.NewTicker(interfaceInterval)
	defer ticker.Stop()
	for firstRound := true; ; firstRound = false {
		ifaces, err := multicastInterfaces()
		if err == nil {
			err = a.update(ifaces)
		}
		if err != nil && firstRound { // later errors are retried at the next tick
			return fmt.Errorf("announce %s: %w", name, err)
		}

		select {
		case <-ticker.C:
		case <-ctx.Done():
			return errs.ContextCause(ctx)
		}
	}
}

// splitAddress returns the IP address and the TCP port of a node address in any form that [skiff.New]
// accepts. ip is nil for a host name.
func splitAddress(addr string) (ip net.IP, port int, err error) {
	canonical, err := address.Canonical(addr)
	if err != nil {
		return nil, 0, err
	}
	withoutGroup, _ := address.SplitGroup(canonical)
	host, digits, err := net.SplitHostPort(address.Short(withoutGroup))
	if err != nil {
		return nil, 0, fmt.Errorf("%s has no port", addr)
	}
	port, err = strconv.Atoi(digits)
	return net.ParseIP(host), port, err
}

// announcer runs one mDNS server per interface. servers is keyed by the interface's index and
// addresses. An interface that is created again, as a VLAN or a USB adapter is, keeps its name. But
// it gets a new index, and is no longer in the multicast group.
type announcer struct {
	text    []string // the TXT record
	port    int
	servers map[string]*mdns.Server
}

// update starts and stops servers, so that exactly the given interfaces have one. It returns an
// interface's error only if no server is running.
func (a *announcer) update(ifaces []networkInterface) (firstErr error) {
	wanted := map[string]bool{}
	for _, iface := range ifaces {
		key := fmt.Sprint(iface.Index, iface.ips)
		wanted[key] = true
		if a.servers[key] != nil {
			continue
		}

		server, err := a.serve(iface)
		if err != nil {
			firstErr = cmp.Or(firstErr, err)
			continue
		}
		a.servers[key] = server
	}

	for key, server := range a.servers {
		if !wanted[key] {
			_ = server.Shutdown() // always nil
			delete(a.servers, key)
		}
	}

	if len(a.servers) > 0 {
		return nil
	}
	return firstErr
}

// serve answers queries on one interface. The instance and host names are random, because two
// machines can have the same host name.
func (a *announcer) serve(i networkInterface) (*mdns.Server, error) {
	id := rand.Text()
	zone, err := mdns.NewMDNSService(id, service, "", id+".local.", a.port, i.ips, a.text)
	if err != nil {
		return nil, err
	}
	return mdns.NewServer(&mdns.Config{Zone: zone, Iface: &i.Interface, Logger: discardLog})
}
