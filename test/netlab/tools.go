package netlab

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"sync"
)

const namespaceDir = "/run/netns/"

// Missing returns an error if the machine lacks something that a lab needs.
func Missing() error { return missing() }

var missing = sync.OnceValue(func() error {
	if os.Getuid() != 0 {
		return errors.New("network namespaces need root")
	}
	for _, tool := range []string{"ip", "nft", "nsenter"} {
		if _, err := exec.LookPath(tool); err != nil {
			return err
		}
	}
	return ip("netns add probe", "netns delete probe")
})

// ip runs the ip tool once for each command, and stops at the first error.
func ip(commands ...string) error {
	for _, c := range commands {
		if err := run("", "ip", strings.Fields(c)...); err != nil {
			return err
		}
	}
	return nil
}

// nft changes the rules of a host.
func (h *Host) nft(rules string) error {
	tool := h.In("nft", "-f", "-")
	return run(rules, tool[0], tool[1:]...)
}

func run(stdin, tool string, args ...string) error {
	cmd := exec.Command(tool, args...)
	cmd.Stdin = strings.NewReader(stdin)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", strings.TrimSpace(cmd.String()+" "+stdin), err, bytes.TrimSpace(out))
	}
	return nil
}

// removeNamespaces removes the namespaces for which chosen returns true, with their interfaces and
// the peers of those interfaces.
func removeNamespaces(chosen func(name string) bool) error {
	namespaces, err := namespaces()
	var errs []error
	for _, name := range namespaces {
		if chosen(name) {
			errs = append(errs, ip("netns delete "+name))
		}
	}
	return errors.Join(append(errs, err)...)
}

// namespaces returns the names of all namespaces.
func namespaces() (names []string, err error) {
	entries, err := os.ReadDir(namespaceDir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil // no namespace was ever created
	}
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names, err
}

// freeSubnet returns a random subnet that does not overlap with the machine's networks.
func freeSubnet() (netip.Prefix, error) {
	own, err := net.InterfaceAddrs()
	if err != nil {
		return netip.Prefix{}, fmt.Errorf("look for a free network: %w", err)
	}

	for range 1000 {
		subnet := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, byte(128 + rand.IntN(128)), byte(rand.IntN(256)), 0}),
			24)
		if !overlaps(subnet, own) {
			return subnet, nil
		}
	}
	return netip.Prefix{}, errors.New("look for a free network: none in 10.128.0.0/9")
}

func overlaps(subnet netip.Prefix, addresses []net.Addr) bool {
	for _, a := range addresses {
		if p, err := netip.ParsePrefix(a.String()); err == nil && p.Overlaps(subnet) {
			return true
		}
	}
	return false
}
