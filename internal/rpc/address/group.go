package address

import (
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"strings"

	"github.com/multiformats/go-multiaddr"
)

// groupPart is the multiaddr component that precedes a group name. The name selects one of several
// Raft groups that share a listener.
const groupPart = "/http-path/"

var groupName = regexp.MustCompile(`^[a-z0-9][a-z0-9._-]{0,62}$`)

// CheckGroup returns an error if name is not a valid group name.
func CheckGroup(name string) error {
	if !groupName.MatchString(name) {
		return fmt.Errorf("%.100q is not the name of a group: "+
			"up to 63 lower-case letters, digits, '-', '_' and '.', beginning with a letter or digit", name)
	}
	return nil
}

// WithGroup appends a group name to the canonical address of a listener. An empty name denotes the
// node without a group, which has the address of the listener itself.
func WithGroup(listenerAddr, group string) string {
	if group == "" {
		return listenerAddr
	}
	return listenerAddr + groupPart + group
}

// SplitGroup is the inverse of WithGroup, for a canonical address.
func SplitGroup(canonical string) (listenerAddr, group string) {
	if strings.HasPrefix(canonical, "/unix/") {
		return canonical, "" // the rest is a path
	}
	listenerAddr, group, _ = strings.Cut(canonical, groupPart)
	return listenerAddr, group
}

// cutGroup splits HOST:PORT/GROUP. It returns the group as a multiaddr suffix, or "".
func cutGroup(s string) (hostPort, group string) {
	portStart := strings.LastIndexByte(s, ':') + 1
	digits, name, found := strings.Cut(s[portStart:], "/")
	if portStart == 0 || !found {
		return s, ""
	}
	return s[:portStart] + digits, groupPart + name
}

// WithPort adds port to s, unless s already has a port.
func WithPort(s, port string) string {
	if strings.HasPrefix(s, "/") {
		if m, err := multiaddr.NewMultiaddr(s); err == nil && len(m) == 1 && m[0].Protocol().Code != multiaddr.P_UNIX {
			return m.String() + "/tcp/" + port
		}
		return s
	}
	host := strings.TrimSuffix(strings.TrimPrefix(s, "["), "]")
	_, err := netip.ParseAddr(host)
	isBareName := s != "" && !strings.ContainsAny(s, ":/")
	if isIP := err == nil; isIP || isBareName {
		return net.JoinHostPort(host, port)
	}
	return s
}
