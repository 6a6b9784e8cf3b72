// Package democert creates a throwaway certificate for nodes on 127.0.0.1. For a real cluster, use
// "skiff cert".
package democert

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/skiffdb/skiff"
)

// Create writes a member's certificate and its key into dir. The certificate is its own CA.
func Create(dir string) (*skiff.TLS, error) {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, err
	}

	template := &x509.Certificate{
		Subject:     pkix.Name{CommonName: "demo", OrganizationalUnit: []string{"member"}},
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		NotBefore:   time.Now().Add(-time.Hour),
		NotAfter:    time.Now().AddDate(1, 0, 0),
	}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		return nil, err
	}
	key, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		return nil, err
	}

	certFile := filepath.Join(dir, "cert.pem")
	if err := writePEM(certFile, "CERTIFICATE", cert); err != nil {
		return nil, err
	}
	keyFile := filepath.Join(dir, "key.pem")
	if err := writePEM(keyFile, "PRIVATE KEY", key); err != nil {
		return nil, err
	}

	return &skiff.TLS{CAFile: certFile, CertFile: certFile, KeyFile: keyFile}, nil
}

func writePEM(path, kind string, der []byte) error {
	return os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600)
}
