package secure

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"time"
)

// verifyNode checks the chain of the node at addr, for a process that has a secret or a pinned CA.
// Any holder of a secret may answer at any address.
func (l *Layer) verifyNode(creds *credentials, login login, chain []*x509.Certificate, addr string) error {
	var err error
	if login.pin != "" {
		err = verifyChain(chain, login.pinnedRoots(chain), SecretMemberName, x509.ExtKeyUsageServerAuth, time.Now())
	} else if !creds.isOfSecret(chain) {
		err = verifyChain(chain, creds.authorities, l.memberName(addr), x509.ExtKeyUsageServerAuth, time.Now())
	}
	if err == nil {
		return nil
	}

	// crypto/tls wraps the errors of its own verification alike; see Untrusted.
	return &tls.CertificateVerificationError{UnverifiedCertificates: chain, Err: l.explainDistrust(login, chain, err)}
}

// explainDistrust says why verifyNode has rejected a chain with err.
func (l *Layer) explainDistrust(login login, chain []*x509.Certificate, err error) error {
	switch secrets := secretsIn(chain); {
	case len(secrets) > 0 && login.pin != "":
		return fmt.Errorf("the access token is for the secret %.*s, but the node has %.*s: "+
			"check the address, or create a new token", shortFingerprint, login.pin, shortFingerprint, secrets)
	case len(secrets) > 0:
		return fmt.Errorf("the node has none of the secrets in %s: check the address, or copy the cluster's file",
			l.config.SecretFile)
	case l.config.CAFile == "":
		return fmt.Errorf("the node uses certificate files, so set CAFile (--tls-ca): %w", err)
	}
	return err
}

// verifyChain returns an error unless a peer's chain is valid at a time, for a usage, and for a name
// if that is not empty.
func verifyChain(
	chain []*x509.Certificate, roots *x509.CertPool, name string, usage x509.ExtKeyUsage, when time.Time,
) error {
	_, err := verifiedChains(chain, roots, name, usage, when)
	return err
}

// verifiedChains is like verifyChain, but also returns the paths to the roots.
func verifiedChains(
	chain []*x509.Certificate, roots *x509.CertPool, name string, usage x509.ExtKeyUsage, when time.Time,
) ([][]*x509.Certificate, error) {
	intermediates := x509.NewCertPool()
	for _, c := range chain[1:] {
		intermediates.AddCert(c)
	}

	return chain[0].Verify(x509.VerifyOptions{
		DNSName:       name,
		Roots:         roots,
		Intermediates: intermediates,
		CurrentTime:   when,
		KeyUsages:     []x509.ExtKeyUsage{usage},
	})
}
