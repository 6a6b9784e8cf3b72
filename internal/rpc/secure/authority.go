package secure

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math"
	"math/big"
	"net"
	"time"
)

// Authority is a minimal certificate authority (CA), for evaluation and for small clusters.
type Authority struct {
	certificate *x509.Certificate
	key         crypto.Signer
}

// Pair is a certificate with its key, both in PEM format.
type Pair struct{ Cert, Key []byte }

// NewAuthority creates a CA. Pass the returned Pair to LoadAuthority to load the CA again.
func NewAuthority(name string, lifetime time.Duration) (*Authority, Pair, error) {
	template := &x509.Certificate{
		Subject:               pkix.Name{CommonName: name},
		IsCA:                  true,
		BasicConstraintsValid: true,
		MaxPathLenZero:        true,
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}
	a := &Authority{}
	pair, err := a.issue(template, lifetime)
	return a, pair, err
}

// LoadAuthority loads a CA from a Pair that NewAuthority returned.
func LoadAuthority(p Pair) (*Authority, error) {
	c, err := tls.X509KeyPair(p.Cert, p.Key)
	if err != nil {
		return nil, err
	}
	key, ok := c.PrivateKey.(crypto.Signer)
	if !ok || !c.Leaf.IsCA {
		return nil, fmt.Errorf("the certificate of %s is not a CA certificate", c.Leaf.Subject)
	}
	return &Authority{c.Leaf, key}, nil
}

// Until returns when the CA's certificate expires.
func (a *Authority) Until() time.Time { return a.certificate.NotAfter }

// Member issues a member certificate that is valid for hosts, which are DNS names or IP addresses.
func (a *Authority) Member(hosts []string, lifetime time.Duration) (Pair, error) {
	template := &x509.Certificate{
		Subject:     subject("member", hosts[0]),
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}

	for _, h := range hosts {
		if ip := net.ParseIP(h); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, h)
		}
	}
	return a.issue(template, lifetime)
}

// Client issues a client certificate.
func (a *Authority) Client(name string, lifetime time.Duration) (Pair, error) {
	return a.issue(&x509.Certificate{
		Subject:     subject("client", name),
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}, lifetime)
}

// subject returns the subject of a leaf certificate. It differs from the CA's subject even if both
// have the same name, because OpenSSL treats a certificate whose subject equals its issuer as
// self-signed.
func subject(kind, name string) pkix.Name {
	return pkix.Name{CommonName: name, OrganizationalUnit: []string{kind}}
}

// clockSkew is how far new certificates are backdated, for machines whose clocks are behind.
const clockSkew = 5 * time.Minute

// forever is the lifetime of a certificate that is valid whatever the clocks say.
const forever time.Duration = math.MinInt64

// validity returns the first and the last moment of a new certificate.
func validity(lifetime time.Duration) (from, until time.Time) {
	if lifetime == forever { // RFC 5280, section 4.1.2.5
		return time.Unix(0, 0), time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)
	}
	now := time.Now()
	return now.Add(-clockSkew), now.Add(lifetime)
}

// issue generates a key and a certificate for it. If the Authority has no certificate yet, the new
// certificate is self-signed and becomes the CA certificate.
func (a *Authority) issue(template *x509.Certificate, lifetime time.Duration) (p Pair, err error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return p, err
	}

	serialLimit := new(big.Int).Lsh(big.NewInt(1), 127)
	if template.SerialNumber, err = rand.Int(rand.Reader, serialLimit); err != nil {
		return p, err
	}
	template.NotBefore, template.NotAfter = validity(lifetime)

	parent, signer := a.certificate, a.key
	if parent == nil {
		parent, signer = template, key
	}
	der, err := x509.CreateCertificate(rand.Reader, template, parent, key.Public(), signer)
	if err != nil {
		return p, err
	}

	if a.certificate == nil {
		if a.certificate, err = x509.ParseCertificate(der); err != nil {
			return p, err
		}
		a.key = key
	}

	secret, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return p, err
	}
	return Pair{
		Cert: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}),
		Key:  pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret}),
	}, nil
}
