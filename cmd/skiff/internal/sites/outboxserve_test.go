package sites

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/daemon"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A request with a truncated body stores nothing.
func TestIncompletePost(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer((&outboxServer{maxEvent: 100}).handler())
	defer server.Close()
	conn, err := net.Dial("tcp", server.Listener.Addr().String())
	require.NoError(t, err)
	defer conn.Close()
	_, err = io.WriteString(conn, "POST / HTTP/1.1\r\nHost: localhost\r\nContent-Length: 10\r\n\r\nabc")
	require.NoError(t, err)
	require.NoError(t, conn.(*net.TCPConn).CloseWrite())
	if answer, err := io.ReadAll(conn); err != nil || !strings.HasPrefix(string(answer), "HTTP/1.1 400 ") {
		t.Errorf("got %s, %v, want HTTP status 400", answer, err)
	}
}

// certificates returns TLS settings with a host certificate, and with a client certificate.
func certificates(t *testing.T) (host, ofClient skiff.TLS) {
	t.Helper()
	dir := t.TempDir()
	write := func(name string, pair secure.Pair, err error) (certFile, keyFile string) {
		certFile, keyFile = filepath.Join(dir, name+".pem"), filepath.Join(dir, name+"-key.pem")
		require.NoError(t, errors.Join(err, os.WriteFile(certFile, pair.Cert, 0o600), os.WriteFile(keyFile, pair.Key, 0o600)))
		return certFile, keyFile
	}
	authority, pair, err := secure.NewAuthority("skiff", time.Hour)
	host.CAFile, _ = write("ca", pair, err)
	ofClient.CAFile = host.CAFile
	pair, err = authority.Member([]string{"sensor.example"}, time.Hour)
	host.CertFile, host.KeyFile = write("host", pair, err)
	pair, err = authority.Client("app", time.Hour)
	ofClient.CertFile, ofClient.KeyFile = write("app", pair, err)
	return host, ofClient
}

// Access to the server depends on the address, the certificates and the token.
func TestOutboxServeIsProtected(t *testing.T) {
	t.Parallel()
	host, ofClient := certificates(t)
	for _, test := range []struct {
		address, token string
		tls            skiff.TLS
		insecure       bool
		https, refused bool
	}{
		{address: "127.0.0.1:9480"},
		{address: "127.0.0.1:9480", tls: host},
		{address: "10.0.0.1:9480", refused: true},
		{address: "10.0.0.1:9480", tls: ofClient, refused: true},
		{address: "10.0.0.1:9480", tls: ofClient, token: "secret", refused: true},
		{address: "10.0.0.1:9480", tls: host, https: true},
		{address: "10.0.0.1:9480", tls: skiff.TLS{SecretFile: "cluster.secret"}, https: true},
		{address: "10.0.0.1:9480", token: "secret", refused: true},
		{address: "10.0.0.1:9480", token: "secret", insecure: true},
		{address: "10.0.0.1:9480", insecure: true, refused: true},
	} {
		c := cli.NewClient(&cli.Env{Getenv: func(string) string { return "" }}, &cobra.Command{}, cli.RequestTimeout)
		c.TLS = test.tls
		s := &outboxServer{token: test.token, insecure: test.insecure}
		security, err := s.serverTLS(c, &daemon.HTTPOptions{Address: test.address})
		if (err != nil) != test.refused || (security != nil) != test.https {
			t.Errorf("case %+v: unexpected TLS config %v or error %v", test, security, err)
		}
	}

	plain, secured := (*tls.ConnectionState)(nil), &tls.ConnectionState{}
	certified := &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{nil}}
	for _, test := range []struct {
		tls         *tls.ConnectionState
		token, sent string
		want        int
	}{
		{plain, "", "", 404},
		{plain, "secret", "", 401},
		{plain, "secret", "Bearer other", 401},
		{plain, "secret", "Bearer secret", 404},
		{plain, "secret", "bearer secret", 404},
		{secured, "", "", 401},
		{secured, "", "Bearer ", 401},
		{secured, "secret", "Bearer secret", 404},
		{certified, "secret", "Bearer secret", 404},
		{certified, "secret", "Bearer other", 401},
	} {
		r, w := httptest.NewRequest(http.MethodGet, "/nothing", nil), httptest.NewRecorder()
		r.TLS, r.Host = test.tls, "127.0.0.1:9480"
		r.Header.Set("Authorization", test.sent)
		(&outboxServer{token: test.token}).handler().ServeHTTP(w, r)
		if w.Code != test.want {
			t.Errorf("case %+v: got status %d, want %d", test, w.Code, test.want)
		}
	}

	r, w := httptest.NewRequest(http.MethodGet, "/nothing", nil), httptest.NewRecorder()
	r.Host = "evil.example:9480" // DNS rebinding: a foreign name that resolves to this machine
	(&outboxServer{}).handler().ServeHTTP(w, r)
	if w.Code != 401 {
		t.Errorf("foreign Host header: got status %d, want 401", w.Code)
	}

	r, w = httptest.NewRequest(http.MethodPost, "/", strings.NewReader("e")), httptest.NewRecorder()
	r.Header.Set("Origin", "http://elsewhere.example")
	(&outboxServer{maxEvent: 100}).handler().ServeHTTP(w, r)
	if w.Code != http.StatusForbidden {
		t.Errorf("cross-site request: got status %d, want 403", w.Code)
	}
}
