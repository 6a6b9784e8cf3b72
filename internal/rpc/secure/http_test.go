package secure

import (
	"crypto/tls"
	"net"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// A client gets HTTP/2 if both sides support it. No ALPN offer is refused: without a common
// protocol, both sides use HTTP/1.1.
func TestProtocolsOfHTTP(t *testing.T) {
	dir := t.TempDir()
	pair, err := newAuthority(t, dir).Member([]string{"localhost"}, time.Hour)
	require.NoError(t, err)
	layer, err := New(write(t, dir, pair))
	require.NoError(t, err)
	for _, test := range []struct {
		served, offered []string
		want            string
	}{
		{[]string{"h2"}, []string{"h2", "http/1.1"}, "h2"},
		{[]string{"h2"}, []string{"http/1.1"}, ""},
		{[]string{"h2"}, []string{"http/1.0"}, ""},
		{[]string{"h2"}, nil, ""},
		{nil, []string{"h2", "http/1.1"}, ""},
	} {
		near, far := net.Pipe()
		server, served := tls.Server(near, layer.HTTP(test.served...)), make(chan error, 1)
		go func() { served <- server.Handshake() }()
		//nolint:gosec // the test is about protocols
		client := tls.Client(far, &tls.Config{InsecureSkipVerify: true, NextProtos: test.offered})
		if err := client.Handshake(); err != nil {
			t.Errorf("%v, offered %v: %v", test.served, test.offered, err)
		}
		if got := client.ConnectionState().NegotiatedProtocol; got != test.want {
			t.Errorf("%v, offered %v: got %q, want %q", test.served, test.offered, got, test.want)
		}
		_ = far.Close()
		<-served // may be an error, because the client has disconnected
		_ = near.Close()
	}
}

// loopbackConn is a connection that was accepted at 127.0.0.1.
type loopbackConn struct{ net.Conn }

func (loopbackConn) LocalAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)} }

// A CA with name constraints must permit every address in a certificate.
func TestHTTPSCertificateHasTheMembersAddressOnlyBehindNAT(t *testing.T) {
	wantNamed := map[string]bool{"203.0.113.77": true, "127.0.0.2": false}
	local, err := net.InterfaceAddrs()
	require.NoError(t, err)
	for _, a := range local {
		if network, ok := a.(*net.IPNet); ok && network.IP.To4() != nil && !network.IP.IsLoopback() {
			wantNamed[network.IP.String()] = false
		}
	}

	for ip, want := range wantNamed {
		l := layerWith(t, NewSecret())
		require.NoError(t, l.Identify("/ip4/"+ip+"/tcp/9490"))
		c, err := l.httpCertificate(l.current())(&tls.ClientHelloInfo{Conn: loopbackConn{}})
		require.NoError(t, err)

		require.NoError(t, c.Leaf.VerifyHostname("127.0.0.1"))
		if got := c.Leaf.VerifyHostname(ip) == nil; got != want {
			t.Errorf("the certificate of the member at %s has that address: got %t, want %t", ip, got, want)
		}
	}
}
