package secure

import (
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// Nodes store a hash of the whole token, without the spaces around it.
var (
	// tokenFormat matches an access token that carries a CA's fingerprint, as in
	// "skiff-token-FINGERPRINT-RANDOM".
	tokenFormat = regexp.MustCompile(`^\s*skiff-token-([A-Z2-7]{32})-[A-Z2-7]{52}\s*$`)

	// bareTokenFormat matches an access token of a cluster with certificate files.
	bareTokenFormat = regexp.MustCompile(`^\s*[A-Z2-7]{52}\s*$`)

	// tokenPart matches what remains of either kind after a mistake in copying it.
	tokenPart = regexp.MustCompile(`skiff-token|[A-Z2-7]{16}`)
)

// NewToken returns an access token. In a cluster with a secret, the token carries the fingerprint of
// the newest secret's CA. A client without the secret uses what a node showed in the latest
// handshake. l may be nil.
func (l *Layer) NewToken() string {
	random := rand.Text() + rand.Text()
	if l == nil {
		return random
	}

	var secrets []string
	if issuer := l.current().issuer; issuer != nil && l.login().pin == "" { // else it may be another cluster's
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

// fingerprintOf returns the fingerprint that an access token carries, or "".
func fingerprintOf(token string) string {
	if match := tokenFormat.FindStringSubmatch(strings.TrimSpace(token)); match != nil {
		return match[1]
	}
	return ""
}

// Fingerprints returns those of the trusted secrets, for [CheckFingerprint]. Unlike
// [Layer.TrustedSecrets], it reloads the files, so it knows a new secret at once. l may be nil.
func (l *Layer) Fingerprints() []string {
	if l == nil {
		return nil
	}
	return l.current().secrets
}

// CheckFingerprint returns an error if an access token names a secret that a node does not trust.
// secrets are that node's fingerprints, and empty if it has no secret.
func CheckFingerprint(token string, secrets []string) error {
	own := fingerprintOf(token)
	if own == "" || len(secrets) == 0 || slices.Contains(secrets, own) {
		return nil
	}
	return fmt.Errorf("the access token is for the secret %.*s, but the node has %.*s: create a new token",
		shortFingerprint, own, shortFingerprint, secrets)
}

// CheckFormat returns an error if token is a secret, or a damaged access token. The error's text is
// a predicate, such as "is damaged". Only a node can judge any other text.
func CheckFormat(token string) error {
	switch token = strings.TrimSpace(token); {
	case ContainsSecret(token):
		return errors.New("is the cluster's secret, not an access token; name its file in TLS.SecretFile (--secret-file)")
	case tokenPart.MatchString(token) && !HasFingerprint(token) && !bareTokenFormat.MatchString(token):
		return errors.New("is damaged: it may be quoted, cut or doubled; copy the token again, or create a new one")
	}
	return nil
}

// pinnedRoots returns the certificates in a node's chain that have the pinned key. Anyone can copy
// that key into a certificate, but only its owner can sign the rest of the chain.
func (l login) pinnedRoots(chain []*x509.Certificate) *x509.CertPool {
	roots := x509.NewCertPool()
	for _, c := range chain[1:] {
		if fingerprint(c.RawSubjectPublicKeyInfo) == l.pin {
			roots.AddCert(c)
		}
	}
	return roots
}
