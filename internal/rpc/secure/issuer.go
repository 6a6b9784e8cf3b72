package secure

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"net"
	"regexp"
	"slices"
	"time"
)

// SecretMemberName is a name in the certificate of every process that has a secret.
const SecretMemberName = "member.skiff.invalid"

// issuer signs the certificates of a process that has secrets. Its key exists only in memory. Every
// secret certifies that key, so a peer needs to share only one of them.
//
// The secrets must not certify each other: anyone who connects could keep such a certificate, and
// later use it with a secret that has been deleted.
type issuer struct {
	signer  Authority
	secrets []string
	cas     []*x509.Certificate // of the secrets, in the same order
	roots   *x509.CertPool      // the same CAs
	chain   [][]byte            // a certificate of the signer's key from each secret, and then the CAs
}

// loadIssuer reads a file of secrets. It returns previous, which may be nil, if they are unchanged.
func loadIssuer(name string, previous *issuer) (*issuer, error) {
	secrets, err := readSecrets(name)
	if err != nil {
		return nil, err
	}
	if previous != nil && slices.Equal(secrets, previous.secrets) {
		return previous, nil
	}

	authorities, err := authoritiesOf(secrets)
	if err != nil {
		return nil, err
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}

	i := &issuer{secrets: secrets, roots: x509.NewCertPool()}
	for _, a := range authorities {
		der, err := x509.CreateCertificate(rand.Reader, caTemplate("Skiff process"), a.certificate, key.Public(), a.key)
		if err != nil {
			return nil, err
		}
		i.chain = append(i.chain, der)
		i.cas = append(i.cas, a.certificate)
		i.roots.AddCert(a.certificate)
	}

	// A client that has only a fingerprint takes the CA from the chain.
	for _, ca := range i.cas {
		i.chain = append(i.chain, ca.Raw)
	}

	i.signer.key = key
	i.signer.certificate, err = x509.ParseCertificate(i.chain[0]) // all have the same subject and key
	return i, err
}

// certificate issues a member's certificate for names. Doing so for each handshake keeps no state,
// and costs less than twice the CPU time of certificate files; see BenchmarkHandshake.
func (i *issuer) certificate(names []string, lifetime time.Duration) (*tls.Certificate, error) {
	names = slices.DeleteFunc(names, func(name string) bool { return !hostName.MatchString(name) })
	pair, err := i.signer.Member(names, lifetime)
	if err != nil {
		return nil, err
	}
	c, err := tls.X509KeyPair(pair.Cert, pair.Key)
	if err != nil {
		return nil, err
	}
	c.Certificate = append(c.Certificate, i.chain...)
	return &c, nil
}

// isOfSecret reports whether chain belongs to a process that has one of the secrets. A client
// certificate from a secret's CA does not pass, because it lacks server authentication.
func (c *credentials) isOfSecret(chain []*x509.Certificate) bool {
	return c.issuer != nil &&
		verifyChain(chain, c.issuer.roots, SecretMemberName, x509.ExtKeyUsageServerAuth, time.Now()) == nil
}

// ownCertificate returns the certificate for one handshake, which is empty if the process has none.
// With a secret, it is valid for expected, and for the name that a peer with certificate files
// requires of this member.
func (l *Layer) ownCertificate(
	creds *credentials, lifetime time.Duration, expected ...string,
) (*tls.Certificate, error) {
	switch {
	case len(creds.certificates) > 0:
		return &creds.certificates[0], nil
	case creds.issuer == nil:
		return &tls.Certificate{}, nil
	}

	names := append([]string{SecretMemberName, l.config.MemberName, l.ownName()}, expected...)
	return creds.issuer.certificate(names, lifetime)
}

// ownName returns the name that a peer with certificate files requires of this member, or "".
func (l *Layer) ownName() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.member == "" {
		return ""
	}
	return l.memberName(l.member)
}

// serverCertificate returns a [tls.Config.GetCertificate] for a node's port.
func (l *Layer) serverCertificate(creds *credentials) func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	return func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		return l.ownCertificate(creds, forever, dialedName(hello))
	}
}

// httpCertificate returns a [tls.Config.GetCertificate] for HTTPS. A certificate from a secret has no
// name that the client cannot have dialed, because a CA with name constraints must permit them all.
func (l *Layer) httpCertificate(creds *credentials) func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	return func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		if creds.issuer == nil {
			return l.ownCertificate(creds, httpLifetime)
		}

		names := []string{SecretMemberName, dialedName(hello)}
		if host := l.ownName(); hello.ServerName == "" && isBehindNAT(host) {
			names = append(names, host) // the client may have dialed it, and not the local address
		}
		return creds.issuer.certificate(names, httpLifetime)
	}
}

// isBehindNAT reports whether this member's host is an IP address that no local interface has.
func isBehindNAT(host string) bool {
	ip := net.ParseIP(host)
	if ip == nil || ip.IsLoopback() {
		return false
	}

	local, _ := net.InterfaceAddrs() // if they are unknown, a needless name does less harm than a missing one
	return !slices.ContainsFunc(local, func(a net.Addr) bool {
		network, ok := a.(*net.IPNet)
		return ok && network.IP.Equal(ip)
	})
}

// dialedName returns the name that a client expects in the server's certificate.
func dialedName(hello *tls.ClientHelloInfo) string {
	if local, ok := hello.Conn.LocalAddr().(*net.TCPAddr); ok && hello.ServerName == "" {
		return local.IP.String() // a client that dials an IP address sends no name
	}
	return hello.ServerName
}

// hostName matches the DNS names and IP addresses that a certificate can hold. A peer can send any
// bytes as the server name.
var hostName = regexp.MustCompile(`^[\w.:-]{1,253}$`)
