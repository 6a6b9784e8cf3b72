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
