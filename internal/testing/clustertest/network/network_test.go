package network_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/rpc/sockets"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// Nodes connect over the real network by all kinds of addresses, also after a restart.
func TestRealNetworks(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	ports := freePorts(t, 10)
	sockets := testmode.SocketDir(t)

	for _, network := range []struct {
		name   string
		addrs  []string
		listen []string // "": same as the address
	}{
		{"tcp", []string{tcp("/ip4/127.0.0.1", ports[0]), tcp("/ip4/127.0.0.1", ports[1])}, nil},
		{"unix", []string{"/unix" + filepath.Join(sockets, "a"), "/unix" + filepath.Join(sockets, "b")}, nil},
		{"tcp and unix", []string{tcp("/ip4/127.0.0.1", ports[2]), "/unix" + filepath.Join(sockets, "c")}, nil},
		{"name", []string{tcp("/dns4/localhost", ports[3]), tcp("/dns4/localhost", ports[4])}, nil},
		{
			"listening elsewhere",
			[]string{tcp("/dns4/localhost", ports[5]), tcp("/ip4/127.0.0.1", ports[6])},
			[]string{tcp("/ip4/0.0.0.0", ports[5]), tcp("/dns4/localhost", ports[6])},
		},
		{
			"host and port",
			[]string{fmt.Sprintf("127.0.0.1:%d", ports[8]), fmt.Sprintf("localhost:%d", ports[9])},
			[]string{fmt.Sprintf("[::]:%d", ports[8]), fmt.Sprintf(":%d", ports[9])},
		},
	} {
		t.Run(network.name, func(t *testing.T) {
			t.Parallel()
			c := clustertest.Prepare(t, len(network.addrs), func(o *skiff.Options) {
				o.HeartbeatTimeout = time.Second // the test runs in real time, on a busy machine
			})
			c.Addrs = network.addrs
			c.ChangeNode = func(i int, o *skiff.Options) {
				o.Transport = nil
				if network.listen != nil {
					o.Listen = []string{network.listen[i]}
					o.Insecure = true
				}
			}
			c.StartAll()

			if got, given := c.Node(0).Address(), network.addrs[0]; given[0] == '/' && got != given {
				t.Errorf("the node's address is %s, want %s", got, given)
			}

			c.WantEverywhere("k", c.Put(0, "k"))
			for i := range c.Nodes {
				c.StopAbruptly(i)
				c.Start(i)
			}
			value := c.Put(1, "k")
			c.WantEverywhere("k", value)
			c.WantSameState()

			for _, addr := range network.addrs {
				db, err := skiff.Dial(clustertest.Context(t), []string{addr}, skiff.DialOptions{})
				require.NoError(t, err)
				if v, err := db.Get([]byte("k"), nil); err != nil || string(v) != value {
					t.Errorf("client of %s: %q, %v, want %q", addr, v, err, value)
				}
				if err := db.Close(); err != nil {
					t.Error(err)
				}
			}
		})
	}
}

// A node can listen on several addresses, and on all interfaces for IPv4 and IPv6.
func TestListenOnSeveralAddresses(t *testing.T) {
	t.Parallel()
	port, socket := freePorts(t, 1)[0], filepath.Join(testmode.SocketDir(t), "socket")
	c := clustertest.Prepare(t, 1, nil)
	c.Addrs = []string{fmt.Sprintf("127.0.0.1:%d", port)}
	listen, dial := []string{fmt.Sprintf("0.0.0.0:%d", port), "/unix" + socket}, []string{c.Addrs[0], "/unix" + socket}
	if l, err := net.Listen("tcp6", "[::1]:0"); err != nil {
		t.Logf("IPv6 is skipped: %v", err)
	} else {
		l.Close()
		listen, dial = append(listen, fmt.Sprintf("[::]:%d", port)), append(dial, fmt.Sprintf("[::1]:%d", port))
	}

	c.Options.Insecure = true // for the wildcard addresses
	c.ChangeNode = func(_ int, o *skiff.Options) { o.Transport, o.Listen = nil, listen }
	for range 2 { // Stop closes all listeners
		c.Start(0)
		c.WaitReady()

		for _, a := range dial {
			db, err := skiff.Dial(clustertest.Context(t), []string{a}, skiff.DialOptions{Pin: true})
			if err != nil {
				t.Errorf("dial %s: %v", a, err)
				continue
			}
			if err := errors.Join(db.Put([]byte("k"), []byte(a), nil), db.Close()); err != nil {
				t.Errorf("put by %s: %v", a, err)
			}
		}

		c.Stop(0)
	}
}

// If a port is in use, Start fails and leaves nothing open.
func TestPortInUse(t *testing.T) {
	t.Parallel()
	port := freePorts(t, 1)[0]
	c := clustertest.Prepare(t, 1, nil)
	c.Addrs = []string{tcp("/ip4/127.0.0.1", port)}
	c.ChangeNode = func(_ int, o *skiff.Options) { o.Transport = nil }
	l, err := net.Listen("tcp4", fmt.Sprintf("127.0.0.1:%d", port))
	require.NoError(t, err)
	if err := c.NewNode(0).Start(clustertest.Context(t)); !errors.Is(err, syscall.EADDRINUSE) {
		t.Errorf("%v, want an address in use", err)
	}
	require.NoError(t, l.Close())
	c.Start(0)
	c.WantEverywhere("k", c.Put(0, "k"))
	// After Stop, the port is free.
	c.Stop(0)
	if l, err = net.Listen("tcp4", fmt.Sprintf("127.0.0.1:%d", port)); err != nil {
		t.Fatal(err)
	}
	require.NoError(t, l.Close())
}

// A cluster works with a custom TLS transport on all connections, including snapshot transfers, and
// refuses clients without a trusted certificate.
func TestClusterOverTLS(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	ours := newTLSTransport(t)
	c := clustertest.Prepare(t, 3, func(o *skiff.Options) {
		clustertest.ManualSnapshots(o)
		o.HeartbeatTimeout = time.Second // the test runs in real time, on a busy machine
	})
	c.Addrs = nil
	for _, port := range freePorts(t, 3) {
		c.Addrs = append(c.Addrs, tcp("/ip4/127.0.0.1", port))
	}
	c.ChangeNode = func(_ int, o *skiff.Options) { o.Transport = ours }

	c.StartAll()
	c.Stop(2)
	c.Wipe(2)
	for i := range 10 {
		c.Put(i%2, fmt.Sprint(i))
	}
	value := c.Put(0, "k")
	c.Truncate(0, 1)

	c.Start(2)
	c.WantOneCluster()
	c.WantEverywhere("k", value)
	if c.Node(2).Stats().SnapshotIndex == 0 {
		t.Error("the state was not installed")
	}

	leader := c.WaitLeader()
	c.StopAbruptly(leader)
	value = c.Put((leader+1)%3, "k")
	c.Start(leader)
	c.WantEverywhere("k", value)
	c.WantSameState()

	db, err := skiff.Dial(clustertest.Context(t), c.Addrs, skiff.DialOptions{Transport: ours})
	require.NoError(t, err)
	defer db.Close()
	if v, err := db.Get([]byte("k"), nil); err != nil || string(v) != value {
		t.Errorf("a client with the certificate: got %q, %v, want %q", v, err, value)
	}

	for name, transport := range map[string]skiff.Transport{
		"plain TCP":           nil,
		"another certificate": newTLSTransport(t),
	} {
		ctx, cancel := context.WithTimeout(context.Background(), 200*time.Millisecond)
		db, err := skiff.Dial(ctx, c.Addrs, skiff.DialOptions{Transport: transport})
		if err == nil {
			t.Errorf("%s: connected, want a refusal", name)
			_ = db.Close()
		}
		cancel()
	}
}

// tlsTransport is a custom transport with mTLS.
type tlsTransport struct {
	sockets.Transport
	config *tls.Config
}

// newTLSTransport returns a transport with a certificate from a new CA. It trusts only that CA.
func newTLSTransport(t *testing.T) tlsTransport {
	t.Helper()
	const name = "skiff.example"
	authority := clustertest.NewAuthority(t)
	files := authority.Files(authority.Member([]string{name}, time.Hour))
	pair, err := tls.LoadX509KeyPair(files.CertFile, files.KeyFile)
	require.NoError(t, err)
	ca, err := os.ReadFile(files.CAFile)
	require.NoError(t, err)
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(ca)
	return tlsTransport{config: &tls.Config{
		Certificates: []tls.Certificate{pair},
		ServerName:   name,
		MinVersion:   tls.VersionTLS13,
		RootCAs:      trusted,
		ClientCAs:    trusted,
		ClientAuth:   tls.RequireAndVerifyClientCert,
	}}
}

func (t tlsTransport) Listen(ctx context.Context, address multiaddr.Multiaddr) (net.Listener, error) {
	l, err := t.Transport.Listen(ctx, address)
	if err != nil {
		return nil, err
	}
	return tls.NewListener(l, t.config), nil
}

func (t tlsTransport) Dial(ctx context.Context, address multiaddr.Multiaddr) (net.Conn, error) {
	c, err := t.Transport.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	return tls.Client(c, t.config), nil
}

func tcp(host string, port int) string { return fmt.Sprintf("%s/tcp/%d", host, port) }

func freePorts(t *testing.T, n int) []int {
	t.Helper()
	ports, err := freeport.Find(n)
	require.NoError(t, err)
	return ports
}
