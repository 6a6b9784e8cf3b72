// Package discover provides node discovery through DNS, SRV records, a file, a service registry or
// multicast DNS. Its sources implement [skiff.Discoverer].
package discover

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"sync"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/textfile"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

// Func adapts a function, such as a query to a service registry, to [skiff.Discoverer].
type Func func(ctx context.Context) ([]string, error)

// Discover calls the function.
func (f Func) Discover(ctx context.Context) ([]string, error) { return f(ctx) }

// From parses a discovery source:
//   - dns:HOST:PORT: all IP addresses of a host name, with this port. With TLS it needs
//     [skiff.TLS.MemberName], because certificates contain host names, not these addresses.
//   - srv:NAME: the hosts and ports in the SRV records of a name. With TLS it also needs
//     MemberName, unless the members' certificates contain these host names. A registry such as
//     Consul generates host names that the certificates do not contain.
//   - file:PATH: the addresses in a text file, separated by newlines, commas or spaces. A # begins a
//     comment, except within the path of a Unix socket. A relative PATH is resolved at the first
//     lookup.
//   - mdns:NAME: the nodes in the local network that [Announce] the name. It needs TLS with
//     MemberName.
//
// Except with file, a group name can follow, as in dns:db.example:9163/customers. A node ignores
// the addresses of other groups. "dns:9490" is not a source, but port 9490 of a host named dns.
// From only checks the syntax; it does no lookup.
func From(source string) (skiff.Discoverer, error) {
	if !address.IsSource(source) {
		return nil, fmt.Errorf("%q is not a discovery source; use dns:HOST:PORT, srv:NAME, file:PATH or mdns:NAME", source)
	}

	kind, rest, _ := strings.Cut(source, ":")
	if kind == "file" {
		return &file{path: rest}, nil
	}

	name, group, hasGroup := strings.Cut(rest, "/")
	if hasGroup {
		if err := address.CheckGroup(group); err != nil {
			return nil, err
		}
		group = "/" + group
	}

	switch kind {
	case "dns":
		return newDNS(name, group)
	case "srv":
		return srv{name, group}, nil
	}

	// The remaining kind is mdns.
	if !validName.MatchString(name) {
		return nil, fmt.Errorf("%q cannot be announced: a name has up to 63 letters, digits, '-', '_' and '.'", name)
	}
	return multicast{name, group}, nil
}

// file is a text file that lists addresses.
type file struct {
	resolve sync.Once // makes path absolute
	path    string
}

// socketOrComment matches the comment in a line such as "10.0.0.1:9490 # was 10.0.0.9:9490". Nodes
// and clients skip words that are not addresses, so they would use the second address unnoticed.
// Submatch 1 is the address of a Unix socket instead, in which only a # after a space is a comment.
var socketOrComment = regexp.MustCompile(`(/unix/(?:[^\s#]#*|[ \t])*)|#[^\r\n]*`)

// Discover implements skiff.Discoverer.
func (f *file) Discover(context.Context) ([]string, error) {
	f.resolve.Do(func() { f.path = textfile.Absolute(f.path) })
	content, err := textfile.Read(f.path)
	return address.Split(socketOrComment.ReplaceAllString(string(content), "$1")), err
}
