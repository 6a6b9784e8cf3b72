package clustertest

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"testing"

	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// WithoutMemberMark reissues a member's certificate as other tools would issue it: with the same
// hosts and both key usages, but with only a common name as its subject.
func WithoutMemberMark(t testing.TB, ca, member secure.Pair, name string) secure.Pair {
	t.Helper()
	signer, err := tls.X509KeyPair(ca.Cert, ca.Key)
	require.NoError(t, err)
	old, err := tls.X509KeyPair(member.Cert, member.Key)
	require.NoError(t, err)

	template := *old.Leaf
	template.RawSubject = nil
	template.Subject = pkix.Name{CommonName: name}
	der, err := x509.CreateCertificate(rand.Reader, &template, signer.Leaf, old.Leaf.PublicKey, signer.PrivateKey)
	require.NoError(t, err)
	return secure.Pair{Cert: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), Key: member.Key}
}
