package secure

import (
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// renew returns a second certificate for the key of a CA, in PEM format.
func renew(t *testing.T, a *Authority, lifetime time.Duration) []byte {
	t.Helper()
	template := *a.certificate
	template.NotAfter = time.Now().Add(lifetime)
	der, err := x509.CreateCertificate(rand.Reader, &template, &template, a.key.Public(), a.key)
	require.NoError(t, err)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}

func TestExpiry(t *testing.T) {
	for name, test := range map[string]struct{ leaf, ca, renewedCA, want time.Duration }{
		"the certificate expires first": {leaf: time.Hour, ca: 2 * time.Hour, want: time.Hour},
		"the CA expires first":          {leaf: 3 * time.Hour, ca: 2 * time.Hour, want: 2 * time.Hour},
		"the CA has been renewed":       {leaf: 3 * time.Hour, ca: 2 * time.Hour, renewedCA: 4 * time.Hour, want: 3 * time.Hour},
		"the certificate has expired":   {leaf: -time.Minute, ca: time.Hour, want: -time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, ca, err := NewAuthority("test", test.ca)
				require.NoError(t, err)
				if test.renewedCA > 0 {
					ca.Cert = append(ca.Cert, renew(t, a, test.renewedCA)...)
				}
				leaf, err := a.Member([]string{"a.example"}, test.leaf)
				require.NoError(t, err)
				c := write(t, t.TempDir(), leaf)
				require.NoError(t, os.WriteFile(c.CAFile, ca.Cert, 0o600))
				l, err := New(c)
				require.NoError(t, err)
				if got := time.Until(l.Expiry()); got != test.want {
					t.Errorf("expires in %v, want %v", got, test.want)
				}
			})
		})
	}
}
