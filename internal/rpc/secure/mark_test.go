package secure

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// A certificate for a member's host, with both key usages, is what other tools give to a client.
func TestOnlyAMarkMakesAMember(t *testing.T) {
	const addr = "/dns/db.example/tcp/9490"
	ca, caPair, err := NewAuthority("test", time.Hour)
	require.NoError(t, err)
	layerWith := func(subject pkix.Name, memberName string) *Layer {
		pair, err := ca.issue(&x509.Certificate{
			Subject:     subject,
			DNSNames:    []string{"db.example"},
			KeyUsage:    x509.KeyUsageDigitalSignature,
			ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		}, time.Hour)
		require.NoError(t, err)

		write := func(content []byte) string {
			path := filepath.Join(t.TempDir(), "file.pem")
			require.NoError(t, os.WriteFile(path, content, 0o600))
			return path
		}
		layer, err := New(Config{
			CertFile:   write(pair.Cert),
			KeyFile:    write(pair.Key),
			CAFile:     write(caPair.Cert),
			MemberName: memberName,
		})
		require.NoError(t, err)
		return layer
	}

	for _, test := range []struct {
		name       string
		subject    pkix.Name
		memberName string
		want       error
	}{
		{name: "no mark", subject: pkix.Name{CommonName: "member"}, want: errNoMemberMark},
		{name: "OU=member", subject: subject("member", "db")},
		{name: "the member name", subject: pkix.Name{CommonName: "db"}, memberName: "db.example"},
	} {
		member, other := layerWith(subject("member", "db"), test.memberName), layerWith(test.subject, test.memberName)
		require.NoError(t, member.Identify(addr))

		inbound, err := connectLayers(t, other, member, addr)
		require.NoError(t, err)
		_, dialErr := connectLayers(t, member, other, addr)

		for what, err := range map[string]error{
			"its connection to a member":  inbound.CheckMember(addr),
			"a member's connection to it": dialErr,
			"its own start":               other.Identify(addr),
		} {
			if !errors.Is(err, test.want) {
				t.Errorf("%s, %s: got %v, want %v", test.name, what, err, test.want)
			}
		}
	}
}

// connectLayers returns the accepted end of a connection, and the dialer's error.
func connectLayers(t *testing.T, from, to *Layer, addr string) (*Accepted, error) {
	near, far := net.Pipe()
	accepted := to.Accept(far)
	done := make(chan error)
	go func() { done <- accepted.Handshake() }()

	c, err := from.Client(t.Context(), near, addr)
	<-done
	_ = accepted.Close()
	if err == nil {
		_ = c.Close()
	}
	return accepted, err
}
