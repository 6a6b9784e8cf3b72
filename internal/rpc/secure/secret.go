package secure

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base32"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"net/netip"
	"regexp"
	"strings"

	"github.com/skiffdb/skiff/internal/base/textfile"
)

// secretFormat excludes passwords. Anyone who can connect gets the CA's public key, and can test
// guesses against it offline.
var secretFormat = regexp.MustCompile(`skiff-secret-[A-Z2-7]{52}`)

// maxSecrets bounds a file's secrets. Each adds two certificates to every handshake, and crypto/x509
// gives up on a chain after 100 signature checks.
const maxSecrets = 8

// NewSecret returns a secret with 260 random bits.
func NewSecret() string { return "skiff-secret-" + rand.Text() + rand.Text() }

// ContainsSecret reports whether text contains a secret, and so must be neither printed nor sent.
func ContainsSecret(text string) bool { return secretFormat.MatchString(text) }

// LoadSecrets returns the CA of each secret in a file. The last is the newest.
func LoadSecrets(name string) ([]*Authority, error) {
	secrets, err := readSecrets(name)
	if err != nil {
		return nil, err
	}
	return authoritiesOf(secrets)
}

// readSecrets returns the secrets in a file, which has one on each line. "#" starts a comment. Its
// errors never quote the file's content.
func readSecrets(name string) ([]string, error) {
	if err := checkFileNames(name); err != nil {
		return nil, err
	}
	text, err := textfile.Read(name)
	if err != nil {
		return nil, err
	}

	var secrets []string
	for i, line := range strings.Split(string(text), "\n") {
		line, _, _ = strings.Cut(line, "#")
		switch line = strings.TrimSpace(line); {
		case line == "":
		case secretFormat.FindString(line) == line:
			secrets = append(secrets, line)
		case tokenFormat.MatchString(line):
			return nil, fmt.Errorf("%s has an access token, not a secret: pass it as Token (--token-file)", name)
		default:
			return nil, fmt.Errorf(`line %d of %s is not one secret from "skiff secret"; `+
				"passwords are refused, because they can be guessed", i+1, name)
		}
	}

	switch {
	case len(secrets) == 0:
		return nil, fmt.Errorf(`%s is empty, or has only comments: create a secret with "skiff secret"; `+
			"if it is a pipe, use a file, since it is read repeatedly", name)
	case len(secrets) > maxSecrets:
		return nil, fmt.Errorf("%s has more than %d secrets: delete the old ones", name, maxSecrets)
	}
	return secrets, nil
}

func authoritiesOf(secrets []string) (all []*Authority, err error) {
	all = make([]*Authority, len(secrets))
	for i, secret := range secrets {
		if all[i], err = authorityOf(secret); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// secretCAPrefix starts the common name of a secret's CA. The start of its fingerprint follows.
const secretCAPrefix = "Skiff secret "

// authorityOf derives a secret's CA. Its key and name must never change, because other versions
// derive them too, and tokens and client certificates refer to them. It uses P-256, because browsers
// do not accept Ed25519.
func authorityOf(secret string) (*Authority, error) {
	scalar, err := hkdf.Key(sha256.New, []byte(secret), nil, "skiff CA 1", 32)
	if err != nil {
		return nil, err
	}
	scalar[0] &= 0x7f // below the order of the curve
	key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), scalar)
	if err != nil {
		return nil, err
	}
	public, err := x509.MarshalPKIXPublicKey(key.Public())
	if err != nil {
		return nil, err
	}

	template := caTemplate(secretCAPrefix + fingerprint(public)[:shortFingerprint])
	template.MaxPathLen = 1 // a process's key; see issuer
	template.SerialNumber = big.NewInt(1)

	// Without randomness, the signature follows RFC 6979. So an issuer and a serial number name one
	// certificate, as RFC 5280 requires.
	der, err := x509.CreateCertificate(nil, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	certificate, err := x509.ParseCertificate(der)
	return &Authority{certificate, key}, err
}

// caTemplate returns the template of a CA that never expires, and can sign only leaf certificates.
func caTemplate(name string) *x509.Certificate {
	c := &x509.Certificate{
		Subject:               pkix.Name{CommonName: name},
		IsCA:                  true,
		BasicConstraintsValid: true,
		MaxPathLenZero:        true,
		KeyUsage:              x509.KeyUsageCertSign,
	}
	c.NotBefore, c.NotAfter = validity(forever)
	return c
}

// PEM returns the CA's certificate.
func (a *Authority) PEM() []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: a.certificate.Raw})
}

// Constrained returns another certificate of a secret's CA, in PEM format. Its name constraints (RFC
// 5280, section 4.2.1.10) permit only servers at hosts, which are IP addresses, or DNS names with
// their subdomains.
func (a *Authority) Constrained(hosts []string) ([]byte, error) {
	template := caTemplate(a.certificate.Subject.CommonName) // without a serial number, it gets a random one
	template.MaxPathLen = a.certificate.MaxPathLen
	template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
	template.PermittedDNSDomainsCritical = true
	template.PermittedDNSDomains = []string{SecretMemberName} // in each certificate of a node

	for _, host := range hosts {
		if ip, err := netip.ParseAddr(host); err == nil {
			only := &net.IPNet{IP: ip.AsSlice(), Mask: net.CIDRMask(ip.BitLen(), ip.BitLen())}
			template.PermittedIPRanges = append(template.PermittedIPRanges, only)
		} else {
			template.PermittedDNSDomains = append(template.PermittedDNSDomains, host)
		}
	}
	if len(template.PermittedIPRanges) == 0 { // a kind of name without constraints is permitted
		template.ExcludedIPRanges = []*net.IPNet{
			{IP: net.IPv4zero.To4(), Mask: net.CIDRMask(0, 32)},
			{IP: net.IPv6zero, Mask: net.CIDRMask(0, 128)},
		}
	}

	der, err := x509.CreateCertificate(rand.Reader, template, template, a.key.Public(), a.key)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), err
}

// shortFingerprint is the number of a fingerprint's characters that name a secret in messages.
const shortFingerprint = 8

// fingerprint identifies a CA by its public key. It has 160 bits: an impostor needs a second
// preimage, not a collision.
func fingerprint(subjectPublicKeyInfo []byte) string {
	sum := sha256.Sum256(subjectPublicKeyInfo)
	return base32.StdEncoding.EncodeToString(sum[:20])
}

// secretsIn returns the fingerprints of the secrets' CAs in a chain, the newest last.
func secretsIn(chain []*x509.Certificate) (fingerprints []string) {
	for _, c := range chain {
		if c.IsCA && strings.HasPrefix(c.Subject.CommonName, secretCAPrefix) {
			fingerprints = append(fingerprints, fingerprint(c.RawSubjectPublicKeyInfo))
		}
	}
	return fingerprints
}
