package network_test

import (
	"context"
	"net"
	"strings"
	"testing"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/node/testhook"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// etcHosts is a transport whose listeners report a fixed IP, as if /etc/hosts mapped the host name
// to it.
type etcHosts struct {
	*memnet.Host
	ip string
}

type namedListener struct {
	net.Listener
	at *net.TCPAddr
}

func (l namedListener) Addr() net.Addr { return l.at }

func (h etcHosts) Listen(ctx context.Context, a multiaddr.Multiaddr) (net.Listener, error) {
	l, err := h.Host.Listen(ctx, a)
	return namedListener{l, &net.TCPAddr{IP: net.ParseIP(h.ip), Port: 9490}}, err
}

// Debian and Ubuntu map the machine's own name to 127.0.1.1 in /etc/hosts. A node that listens
// there is unreachable for its peers, and the cluster would wait forever. The node warns about
// that.
func TestWarningOfNameOnLoopback(t *testing.T) {
	t.Parallel()
	const db1, db2 = "db-1.example:9490", "db-2.example:9490"
	for name, test := range map[string]struct {
		address, ip string
		change      func(*skiff.Options)
		warns       bool
	}{
		"a peer elsewhere":    {db1, "127.0.1.1", func(o *skiff.Options) { o.Peers = []string{db1, db2} }, true},
		"joins one elsewhere": {db1, "127.0.1.1", func(o *skiff.Options) { o.Join = []string{db2} }, true},
		"peers here":          {db1, "127.0.1.1", func(o *skiff.Options) { o.Peers = []string{db1, "db-1.example:9491"} }, false},
		"alone":               {db1, "127.0.1.1", func(*skiff.Options) {}, false},
		"can be reached":      {db1, "10.0.0.1", func(o *skiff.Options) { o.Peers = []string{db1, db2} }, false},
		"behind a proxy": {db1, "127.0.0.1", func(o *skiff.Options) {
			o.Peers, o.Listen = []string{db1, db2}, []string{"127.0.0.1:9490"}
		}, false},
		"localhost": {"localhost:9490", "127.0.0.1", func(o *skiff.Options) { o.Peers = []string{"localhost:9490", db2} }, false},
	} {
		for _, groups := range []bool{false, true} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				clustertest.Bubble(t, func(t *testing.T) {
					o := skiff.Options{InMemory: true, Transport: etcHosts{memnet.New().Host("db-1"), test.ip}}
					test.change(&o)
					address := test.address
					if groups {
						port, err := skiff.NewNetwork(address, skiff.NetworkOptions{Transport: o.Transport, Listen: o.Listen})
						require.NoError(t, err)
						defer port.Close()
						o.Network, o.Transport, o.Listen = port, nil, nil
					}

					n, err := skiff.New(address, o)
					require.NoError(t, err)
					events := n.Subscribe(100, skiff.KindWarning)
					require.NoError(t, n.Start(t.Context()))
					_ = n.Stop(testhook.Crash()) // there may be no peer to take over

					warned := false
					for e := range events.C {
						w, _ := e.(skiff.Warning)
						warned = warned || strings.Contains(w.Err.Error(),
							"db-1.example resolves to 127.0.1.1 on this machine, "+
								"so other machines cannot reach the node: add --listen :9490")
					}
					if warned != test.warns {
						t.Errorf("warned: %v, want %v", warned, test.warns)
					}
				})
			})
		}
	}
}
