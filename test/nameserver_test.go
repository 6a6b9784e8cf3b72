package test

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/test/netlab"
)

// silentNameServer returns a resolv.conf whose first server never responds, so that each lookup
// takes 5 s.
func (h *hosts) silentNameServer() (resolver string) {
	h.t.Helper()
	host, err := h.lab.AddHost()
	require.NoError(h.t, err)
	require.NoError(h.t, host.On(func() error {
		silent, err := net.ListenPacket("udp", net.JoinHostPort(host.IP().String(), "53"))
		if err == nil {
			h.t.Cleanup(func() { _ = silent.Close() })
		}
		return err
	}))
	h.serveDNS()
	resolver = filepath.Join(h.t.TempDir(), "resolv.conf")
	require.NoError(h.t, os.WriteFile(resolver,
		[]byte("nameserver "+host.IP().String()+"\nnameserver "+h.lab.Outside().IP().String()+"\n"), 0o644))
	return resolver
}

// The first name server is down. The nodes still bootstrap a cluster, a command discovers it, and a
// restarted node rejoins.
func TestFirstNameServerIsDown(t *testing.T) {
	t.Parallel()
	h := newHosts(t)
	resolver := h.silentNameServer()
	names := []string{"db-0.shop", "db-1.shop", "db-2.shop"}

	type machine struct {
		host *netlab.Host
		args []string
	}
	var machines []machine
	var all []*served
	for _, name := range names {
		host, err := h.lab.AddHost()
		require.NoError(t, err)
		h.name(name, host.IP().String())
		machines = append(machines, machine{host, []string{
			name + ":9490", "--listen", ":9490", "--insecure", "--dir", t.TempDir(),
			"--peer", "db-0.shop:9490,db-1.shop:9490,db-2.shop:9490",
		}})
	}

	for _, m := range machines {
		all = append(all, h.serve(m.host, resolver, m.args...))
	}
	for _, node := range all {
		node.awaitReady()
	}

	all[0].stop()
	h.serve(machines[0].host, resolver, machines[0].args...).awaitReady()

	command := machines[1].host.In(withResolver(resolver, h.binary, "put", "k", "v", "--node", "db-0.shop:9490", "--timeout", "1m")...)
	if out, err := exec.Command(command[0], command[1:]...).CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
