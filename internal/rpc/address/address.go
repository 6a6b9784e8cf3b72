// Package address parses node addresses, host:port or multiaddrs, into a canonical multiaddr, so
// that two spellings of an address never count as two members.
package address

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"
)

// validForms is the help text that follows the error about an invalid address.
const validForms = "valid forms are HOST:PORT, such as 127.0.0.1:9490, [::1]:9490 or db-1.example:9490, " +
	"and the multiaddrs /ip4|ip6|dns|dns4|dns6/HOST/tcp/PORT and /unix/PATH, such as /ip4/127.0.0.1/tcp/9490; " +
	"the name of a group follows the port, as in 127.0.0.1:9490/customers or /ip4/127.0.0.1/tcp/9490/http-path/customers"

// maxDNSName is the maximum length of a DNS name.
const maxDNSName = 253

// Parse parses an address to listen on or to dial, and returns it in canonical form. It allows port
// 0 and unspecified hosts such as 0.0.0.0. An empty host, as in ":9490", means "::".
func Parse(s string) (multiaddr.Multiaddr, error) {
	if IsSource(s) {
		return nil, fmt.Errorf("address %q: it is a source of addresses, for Discover (--join, --node); here, name each node",
			s)
	}

	text := s
	if !strings.HasPrefix(s, "/") {
		var err error
		if text, err = fromHostPort(s); err != nil {
			return nil, fmt.Errorf("address %q: %w; %s", s, err, validForms)
		}
	}
	m, err := multiaddr.NewMultiaddr(text)
	if err != nil {
		return nil, fmt.Errorf("address %q: %w; %s", s, err, validForms)
	}

	text, err = canonicalText(m)
	if err != nil {
		return nil, fmt.Errorf("address %q: %w; %s", s, err, validForms)
	}
	return multiaddr.NewMultiaddr(text)
}

// Canonical returns the single spelling that identifies a member. Other nodes must be able to dial
// the address, so Canonical rejects port 0 and unspecified hosts.
func Canonical(s string) (string, error) {
	m, err := Parse(s)
	if err != nil {
		return "", err
	}
	if port, err := m.ValueForProtocol(multiaddr.P_TCP); err == nil && port == "0" {
		return "", fmt.Errorf("address %q: port 0 cannot be dialled; name the port", s)
	}
	if manet.IsIPUnspecified(m) {
		return "", fmt.Errorf("address %q: %s means every interface and cannot be dialled from elsewhere; name the host",
			s, m[0].Value())
	}
	return m.String(), nil
}

// Short formats a canonical address for humans, as HOST:PORT, HOST:PORT/GROUP or a socket path.
func Short(canonical string) string {
	listenerAddr, group := SplitGroup(canonical)
	m, err := multiaddr.NewMultiaddr(listenerAddr)
	if err != nil {
		return canonical
	}
	_, short, err := manet.DialArgs(m)
	switch {
	case err != nil:
		return canonical
	case group != "":
		return short + "/" + group
	}
	return short
}

// Argument formats a canonical address for a command line. It returns the short form only if that
// names the same member, which it does not for /dns4, /dns6 and /unix.
func Argument(canonical string) string {
	short := Short(canonical)
	if parsed, _ := Canonical(short); parsed != canonical {
		return canonical
	}
	return short
}

// fromHostPort converts HOST:PORT or HOST:PORT/GROUP into the text of a multiaddr.
func fromHostPort(s string) (string, error) {
	s, groupSuffix := cutGroup(s)
	host, port, err := net.SplitHostPort(s)
	if addrErr, ok := errors.AsType[*net.AddrError](err); ok {
		return "", errors.New(addrErr.Err) // such as "missing port in address"
	}
	if err != nil {
		return "", err
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return "", fmt.Errorf("%q is not a port between 0 and 65535", port)
	}

	if host == "" {
		host = "::"
	}
	protocol := "dns"
	if ip, err := netip.ParseAddr(host); err == nil {
		ip = ip.Unmap()
		host = ip.String()
		protocol = "ip6"
		if ip.Is4() {
			protocol = "ip4"
		}
		if ip.Zone() != "" {
			return "", errors.New("an IPv6 zone is only valid on one machine")
		}
	} else if err := checkDNSName(host); err != nil {
		return "", err
	} else if endsInNumber(host) {
		return "", fmt.Errorf("%q is neither an IP address nor a name", host)
	}
	return "/" + protocol + "/" + host + "/tcp/" + port + groupSuffix, nil
}

// endsInNumber reports whether the last label of a host name has only digits. Such a name is
// probably a mistyped IP address.
func endsInNumber(host string) bool {
	lastLabel := host[strings.LastIndexByte(host, '.')+1:]
	return lastLabel != "" && strings.Trim(lastLabel, "0123456789") == ""
}

var errForm = errors.New("unsupported address form")

// canonicalText validates the structure of m, and returns its canonical spelling.
func canonicalText(m multiaddr.Multiaddr) (string, error) {
	host := m[0]
	if host.Protocol().Code == multiaddr.P_UNIX {
		return canonicalUnix(host.Value())
	}

	// The components are the host, the TCP port, and optionally a group name as an HTTP path.
	if len(m) == 3 && m[2].Protocol().Code == multiaddr.P_HTTP_PATH {
		if err := CheckGroup(m[2].Value()); err != nil {
			return "", err
		}
	} else if len(m) != 2 {
		return "", errForm
	}
	if m[1].Protocol().Code != multiaddr.P_TCP {
		return "", errForm
	}

	switch host.Protocol().Code {
	case multiaddr.P_IP4:
		return m.String(), nil
	case multiaddr.P_IP6:
		// An IPv4-mapped address is not reachable over tcp6, and duplicates an ip4 address.
		if ip, _ := netip.AddrFromSlice(host.RawValue()); ip.Is4In6() {
			return "", fmt.Errorf("%s is an IPv4 address; write /ip4/%s", ip, ip.Unmap())
		}
		return m.String(), nil
	case multiaddr.P_DNS, multiaddr.P_DNS4, multiaddr.P_DNS6:
		return strings.ToLower(m.String()), checkDNSName(host.Value())
	}
	return "", errForm
}

// canonicalUnix validates the path of a unix socket, and returns its canonical multiaddr.
func canonicalUnix(p string) (string, error) {
	p = path.Clean(p)
	switch {
	case p == "/":
		return "", errors.New("has no path")
	case len(p) > maxUnixPath:
		return "", fmt.Errorf("the path has %d bytes, more than the %d that a socket can have", len(p), maxUnixPath)
	case !utf8.ValidString(p) || strings.ContainsFunc(p, unicode.IsControl):
		return "", errors.New("the path is not printable text")
	}
	return "/unix" + p, nil
}

// checkDNSName rejects names that no resolver can look up. It allows underscores and a trailing
// dot, which occur in private networks.
func checkDNSName(name string) error {
	if len(name) > maxDNSName {
		return fmt.Errorf("the host name has %d characters, more than %d", len(name), maxDNSName)
	}
	for label := range strings.SplitSeq(strings.TrimSuffix(name, "."), ".") {
		if label == "" || len(label) > 63 || strings.ContainsFunc(label, notInLabel) {
			return fmt.Errorf("%q is not a host name", name)
		}
	}
	return nil
}

// notInLabel reports whether r is invalid in a label, a dot-separated part of a DNS name.
func notInLabel(r rune) bool {
	switch {
	case 'a' <= r && r <= 'z', 'A' <= r && r <= 'Z', '0' <= r && r <= '9', r == '-', r == '_':
		return false
	}
	return true
}

// Host returns the IP address or the name of the host in a canonical address. A unix socket is on
// "localhost".
func Host(canonical string) string {
	m, err := multiaddr.NewMultiaddr(canonical)
	if err != nil || m[0].Protocol().Code == multiaddr.P_UNIX {
		return "localhost"
	}
	return m[0].Value()
}

// IsLocal reports whether a canonical address can only be reached from the same machine.
func IsLocal(canonical string) bool {
	host := Host(canonical)
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && ip.IsLoopback()
}
