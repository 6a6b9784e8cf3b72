package test

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/test/netlab"
)

// lanHost is a host on which all nodes and commands use the same certificate.
type lanHost struct {
	*netlab.Host
	all *hosts
}

func newLANHost(h *hosts) lanHost {
	host, err := h.lab.AddHost()
	require.NoError(h.t, err)
	return lanHost{Host: host, all: h}
}

func (l lanHost) tlsFlags() []string { return []string{"--secret-file", l.all.secretFile()} }

// ip runs the ip command once for each line of arguments.
func (l lanHost) ip(lines ...string) {
	for _, line := range lines {
		command := l.In(strings.Fields("ip " + line)...)
		if out, err := exec.Command(command[0], command[1:]...).CombinedOutput(); err != nil {
			l.all.t.Fatalf("ip %s: %v\n%s", line, err, out)
		}
	}
}

// addBridge gives the host a network interface that leads to no other host.
func (l lanHost) addBridge(ip string) {
	l.ip("link add br0 type bridge", "address add "+ip+"/24 dev br0", "link set br0 up")
}

// serve starts a node that joins the cluster with this name, or else bootstraps it.
func (l lanHost) serve(name, ip string, flags ...string) {
	args := []string{ip + ":9490", "--dir", l.all.t.TempDir(), "--join", "mdns:" + name, "--expect", "1"}
	l.all.serve(l.Host, "", slices.Concat(args, flags, l.tlsFlags())...).awaitReady()
}

// voters returns the number of voters in the cluster with this name, or 0 if it is not found.
func (l lanHost) voters(name string) int {
	command := l.In(append([]string{l.all.binary, "peers", "--node", "mdns:" + name}, l.tlsFlags()...)...)
	out, _ := exec.Command(command[0], command[1:]...).Output() // a failure prints no member
	return strings.Count(string(out), " voter ")
}

// Two clusters stay apart if their nodes have the same port, on two addresses of one machine.
func TestMulticastTwoAddresses(t *testing.T) {
	t.Parallel()
	host := newLANHost(newHosts(t))
	host.addBridge("192.0.2.1")

	host.serve("shop", host.IP().String())
	host.serve("staging", "192.0.2.1")
	if got := host.voters("staging"); got != 1 {
		t.Errorf("got %d voters, want 1", got)
	}
}

// Two clusters stay apart if their nodes listen on all addresses, and each machine has the same
// address on a bridge, as with Docker.
func TestMulticastSameBridgeAddress(t *testing.T) {
	t.Parallel()
	h := newHosts(t)
	first, second := newLANHost(h), newLANHost(h)
	first.addBridge("192.0.2.1")
	second.addBridge("192.0.2.1")
	first.serve("shop", first.IP().String(), "--listen", ":9490")
	second.serve("staging", second.IP().String(), "--listen", ":9490")

	command := second.In(append([]string{h.binary, "stats", "--node", "mdns:shop"}, second.tlsFlags()...)...)
	out, err := exec.Command(command[0], command[1:]...).CombinedOutput()
	if err != nil || strings.Contains(string(out), second.IP().String()) {
		t.Errorf("stats: %v, want only the node of shop in:\n%s", err, out)
	}
}

// A node announces itself again after its network interface was deleted and created again.
func TestMulticastNewInterface(t *testing.T) {
	t.Parallel()
	host := newLANHost(newHosts(t))
	host.ip("address flush dev eth0")
	host.addBridge("192.0.2.1")
	host.serve("shop", "192.0.2.1")

	host.ip("link delete br0")
	host.addBridge("192.0.2.1")
	for begun := time.Now(); host.voters("shop") != 1; {
		if time.Since(begun) > time.Minute {
			t.Fatal("the node is not found after a minute")
		}
	}
}
