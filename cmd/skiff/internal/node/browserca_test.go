package node_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A node issues a certificate for any name that a client asks for, so only the CA can refuse one.
func TestBrowserCAPermitsOnlyItsHosts(t *testing.T) {
	t.Parallel()
	t.Run("with the member's address", func(t *testing.T) { testBrowserCA(t) })
	t.Run("with a member name", func(t *testing.T) { testBrowserCA(t, "--tls-member-name", "members.example") })
}

func testBrowserCA(t *testing.T, flags ...string) {
	dir, c := t.TempDir(), clitest.On()
	secret := filepath.Join(dir, "secret")
	clitest.Write(t, secret, c.OK(t, "secret"))
	args := []string{clustertest.FreeAddresses(t, 1)[0], "--in-memory", "--http", "127.0.0.1:0", "--secret-file", secret}
	s := c.StartServe(t, append(args, flags...)...)
	server := s.HTTPAddress(t)
	s.AwaitLine(t, "ready ")
	defer s.AwaitCode(t)
	defer s.Stop()

	for _, test := range []struct {
		host, dialed string
		wantRefusal  bool
	}{
		{host: "db-1.example", dialed: "db-1.example"},
		{host: "db-1.example", dialed: "bank.example", wantRefusal: true},
		{host: "db-1.example", dialed: "127.0.0.1", wantRefusal: true},
		{host: "127.0.0.1", dialed: "127.0.0.1"},
		{host: "127.0.0.1", dialed: "bank.example", wantRefusal: true},
		{host: "127.0.0.2", dialed: "127.0.0.1", wantRefusal: true},
		{host: "::1", dialed: "127.0.0.1", wantRefusal: true},
	} {
		name := c.OK(t, "cert", "ca", "--dir", dir, "--secret-file", secret, test.host)
		ca, err := os.ReadFile(strings.TrimSpace(name))
		require.NoError(t, err)
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(ca)

		conn, err := tls.Dial("tcp", server, &tls.Config{RootCAs: roots, ServerName: test.dialed})
		if err == nil {
			_ = conn.Close()
		}
		if _, refused := errors.AsType[*tls.CertificateVerificationError](err); refused != test.wantRefusal {
			t.Errorf("got %v, want %+v", err, test)
		}
	}

	if _, err := os.Stat(filepath.Join(dir, "secret-ca.pem")); err == nil {
		t.Error("got secret-ca.pem, want a file of its own")
	}
	if r := c.Run(t, "cert", "ca", "--dir", dir, "db-1.example"); r.Code != 2 {
		t.Errorf("hosts without a secret: got %+v, want exit code 2", r)
	}
}
