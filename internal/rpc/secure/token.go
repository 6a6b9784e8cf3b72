package secure

import (
	"crypto/rand"
	"crypto/x509"
	"regexp"
)

// tokenFormat matches an access token that carries a CA's fingerprint, as in
// "skiff-token-FINGERPRINT-RANDOM". Nodes treat a token as opaque, and ignore spaces around it.
var tokenFormat = regexp.MustCompile(`^\s*skiff-token-([A-Z2-7]{32})-[A-Z2-7]{52}\s*$`)

// NewToken returns an access token. In a cluster with a secret, the token carries the fingerprint of
// the newest secret's CA. A client without the secret uses what a node showed in the latest
// handshake. l may be nil.
func (l *Layer) NewToken() string {
	random := rand.Text() + rand.Text()
	if l == nil {
		return random
	}

	var secrets []string
	if issuer := l.current().issuer; issuer != nil {
		secrets = secretsIn(issuer.cas)
	} else if ofNode := l.nodeSecrets.Load(); ofNode != nil {
		secrets = *ofNode
	}

	if len(secrets) == 0 {
		return random
	}
	return "skiff-token-" + secrets[len(secrets)-1] + "-" + random
}

// HasFingerprint reports whether an access token carries a CA's fingerprint.
func HasFingerprint(token string) bool { return tokenFormat.MatchString(token) }

// Pinned returns the Layer of a client that trusts only the CA whose fingerprint is in its access
// token. It returns nil if the token has none.
func Pinned(token string) *Layer {
	match := tokenFormat.FindStringSubmatch(token)
	if match == nil {
		return nil
	}
	return &Layer{pin: match[1], creds: &credentials{}}
}

// pinnedRoots returns the certificates in a node's chain that have the pinned key. Anyone can copy
// that key into a certificate, but only its owner can sign the rest of the chain.
func (l *Layer) pinnedRoots(chain []*x509.Certificate) *x509.CertPool {
	roots := x509.NewCertPool()
	for _, c := range chain[1:] {
		if fingerprint(c.RawSubjectPublicKeyInfo) == l.pin {
			roots.AddCert(c)
		}
	}
	return roots
}
