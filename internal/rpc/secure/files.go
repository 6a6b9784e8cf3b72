package secure

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/skiffdb/skiff/internal/base/textfile"
)

// credentials is an immutable snapshot of the files of a Config.
type credentials struct {
	certificates []tls.Certificate // at most one
	authorities  *x509.CertPool
	expiry       time.Time // see Layer.Expiry
	issuer       *issuer   // nil without a secret

	// secrets has the fingerprints of the trusted secrets, also of those in the CA file. It is nil
	// without a secret.
	secrets []string
}

// absolute returns c with paths that a later Chdir does not affect.
func (c Config) absolute() Config {
	for _, name := range []*string{&c.CertFile, &c.KeyFile, &c.CAFile, &c.SecretFile} {
		*name = textfile.Absolute(*name)
	}
	return c
}

// load reads and parses the files. previous is the issuer of the last load, or nil.
func (c Config) load(previous *issuer) (_ *credentials, err error) {
	if err := checkFileNames(c.CertFile, c.KeyFile, c.CAFile); err != nil {
		return nil, err
	}
	creds := &credentials{authorities: x509.NewCertPool()}

	if c.CertFile != "" {
		certificate, err := LoadPair(c.CertFile, c.KeyFile)
		if err != nil {
			return nil, fmt.Errorf("certificate %s with key %s: %w", c.CertFile, c.KeyFile, err)
		}
		creds.certificates = []tls.Certificate{certificate}
	}

	var cas []*x509.Certificate
	if c.CAFile != "" || c.SecretFile == "" {
		if cas, err = loadAuthorities(c.CAFile); err != nil {
			return nil, fmt.Errorf("%s: %w", c.CAFile, err)
		}
	}

	if c.SecretFile != "" {
		if creds.issuer, err = loadIssuer(c.SecretFile, previous); err != nil {
			return nil, err
		}
		cas = append(cas, creds.issuer.cas...)
		creds.secrets = slices.Compact(slices.Sorted(slices.Values(secretsIn(cas))))
	}

	for _, ca := range cas {
		creds.authorities.AddCert(ca)
	}
	if len(creds.certificates) > 0 {
		creds.expiry = chainExpiry(creds.certificates[0], creds.authorities)
	}
	return creds, nil
}

// prefixedCredential matches a secret or a token with a fingerprint, also one that was cut.
var prefixedCredential = regexp.MustCompile(`skiff-(?:secret|token)-[A-Z2-7]{16}[A-Z2-7-]*`)

const pemStart, pemStartInBase64 = "-----BEGIN ", "LS0tLS1CRUdJTi"

// checkFileNames fails if a file's content is given as its name. Other errors would print that
// name, which may be a private key.
func checkFileNames(names ...string) error {
	for _, name := range names {
		if strings.Contains(name, pemStart) || strings.Contains(name, pemStartInBase64) {
			return errors.New("a key or certificate is given instead of the name of its file")
		}
		if prefixedCredential.MatchString(name) || bareTokenFormat.MatchString(name) {
			return errors.New("a secret or token is given instead of the name of its file")
		}
	}
	return nil
}

// ReadPEM reads a file in PEM format. It removes a byte-order mark, which would hide the first
// block. RFC 7468 allows CR as a line end, but encoding/pem does not.
func ReadPEM(name string) ([]byte, error) {
	content, err := textfile.Read(name)
	if err != nil {
		return nil, err
	}

	hasLineFeeds := bytes.Contains(bytes.TrimSpace(content), []byte("\n"))
	if !hasLineFeeds {
		content = bytes.ReplaceAll(content, []byte("\r"), []byte("\n"))
	}
	return content, nil
}

// LoadPair is tls.LoadX509KeyPair, but reads the files with [ReadPEM].
func LoadPair(certFile, keyFile string) (tls.Certificate, error) {
	if err := checkFileNames(certFile, keyFile); err != nil {
		return tls.Certificate{}, err
	}

	cert, err := ReadPEM(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := ReadPEM(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}

	pair, err := tls.X509KeyPair(cert, key)
	switch {
	case err != nil && bytes.Contains(key, []byte("ENCRYPTED")):
		err = errors.New(`the key has a passphrase: remove it with "openssl pkey -in KEY -out NEW"`)
	case len(key) == 0:
		err = errors.New("the key file is empty; if it is a pipe, use a file, since it is read repeatedly")
	}
	return pair, err
}

// loadAuthorities loads the CA certificates in a file. It fails if any certificate is damaged,
// whereas CertPool.AppendCertsFromPEM would skip it.
func loadAuthorities(name string) ([]*x509.Certificate, error) {
	content, err := ReadPEM(name)
	if err != nil {
		return nil, err
	}

	var cas []*x509.Certificate
	for block, rest := pem.Decode(content); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		cas = append(cas, c)
	}

	switch total := bytes.Count(content, []byte("-----BEGIN CERTIFICATE-----")); {
	case total == 0:
		return nil, errNoAuthority
	case len(cas) < total:
		return nil, fmt.Errorf("%d of %d certificates are damaged", total-len(cas), total)
	}
	return cas, nil
}

var errNoAuthority = errors.New("no certificate in PEM format")

// checkEvery is the minimum time between two reloads of the files.
const checkEvery = time.Second

// current returns the latest usable credentials, reloading the files every checkEvery. While
// the files are being replaced, a certificate may not match its key; current then returns the
// previous credentials. Only one caller checks the files. Other callers do not wait for it, because
// the disk may be hung.
func (l *Layer) current() *credentials {
	l.mu.Lock()
	previous := l.creds
	memberAddr := l.member
	if !l.config.hasFiles() || l.checking || time.Since(l.checked) < checkEvery {
		l.mu.Unlock()
		return previous
	}
	l.checking = true
	l.mu.Unlock()

	creds, err := l.reload(previous, memberAddr)

	l.mu.Lock()
	defer l.mu.Unlock()
	l.checking = false
	l.checked = time.Now()
	l.failure = err
	if err == nil {
		l.creds = creds
	}
	return l.creds
}

// reload loads the files again. It fails if the new certificate is not valid for memberAddr, this
// process's address (see checkMember), or if it has expired and the previous one has not.
func (l *Layer) reload(previous *credentials, memberAddr string) (*credentials, error) {
	creds, err := l.config.load(previous.issuer)
	if err != nil {
		return nil, err
	}

	if now := time.Now(); now.Before(previous.expiry) && now.After(creds.expiry) {
		return nil, fmt.Errorf("the certificate %s expired at %s", l.config.CertFile, creds.expiry.Format(time.RFC3339))
	}
	return creds, l.checkMember(creds, memberAddr)
}

// Check returns an error if this process's certificate needs attention: the changed files cannot be
// used, or the certificate or its CA expires soon.
func (l *Layer) Check() error {
	creds := l.current()
	certificates := creds.certificates

	l.mu.Lock()
	defer l.mu.Unlock()
	if l.failure != nil {
		return fmt.Errorf("the changed certificates cannot be used, and the earlier ones stay in use: %w", l.failure)
	}
	if len(certificates) == 0 {
		return nil
	}

	leaf := certificates[0].Leaf
	lifetime := leaf.NotAfter.Sub(leaf.NotBefore)
	warningPeriod := min(lifetime/4, expiresSoon)
	if time.Until(leaf.NotAfter) <= warningPeriod {
		return fmt.Errorf("the certificate %s expires at %s", l.config.CertFile, leaf.NotAfter.Format(time.RFC3339))
	}
	if err := verifyAt(time.Now().Add(warningPeriod), certificates[0], creds.authorities,
		"", x509.ExtKeyUsageAny); err != nil {
		return fmt.Errorf("the certificate %s will not be accepted in %v, because a CA certificate expires: %w",
			l.config.CertFile, warningPeriod, err)
	}
	return nil
}

// Until returns when the certificate in use expires, or zero if there is no certificate.
func (l *Layer) Until() time.Time {
	creds := l.current()
	if len(creds.certificates) == 0 {
		return time.Time{}
	}
	return creds.certificates[0].Leaf.NotAfter
}

// Expiry returns when the certificate in use expires, or a CA certificate that it depends on,
// whichever is first. It is zero for a nil Layer and without a certificate. Expiry reads no files,
// so it never blocks on a disk, and sees new ones only after a handshake or a Check.
func (l *Layer) Expiry() time.Time {
	if l == nil {
		return time.Time{}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.creds.expiry
}

// ReloadError returns why the latest reload has failed, or nil. Like Expiry, it reads no files, and
// l may be nil.
func (l *Layer) ReloadError() error {
	if l == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.failure
}

// TrustedSecrets returns the sorted short fingerprints of the trusted secrets. It is nil unless this
// process has a secret. Like Expiry, it reads no files, and l may be nil.
func (l *Layer) TrustedSecrets() (names []string) {
	if l == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, secret := range l.creds.secrets {
		names = append(names, secret[:shortFingerprint])
	}
	return names
}

// chainExpiry returns when the longest-lived chain from c to a trusted CA expires. There are
// several chains while both a renewed CA certificate and its predecessor are trusted.
func chainExpiry(c tls.Certificate, authorities *x509.CertPool) time.Time {
	chains, err := chainsAt(time.Now(), c, authorities, "", x509.ExtKeyUsageAny)
	if err != nil { // expired, or issued by a CA that only the peers trust
		return c.Leaf.NotAfter
	}
	return latestExpiry(chains)
}

// latestExpiry returns when the longest-lived of the verified chains expires.
func latestExpiry(chains [][]*x509.Certificate) time.Time {
	var latest time.Time
	for _, chain := range chains {
		firstToExpire := slices.MinFunc(chain, func(a, b *x509.Certificate) int {
			return a.NotAfter.Compare(b.NotAfter)
		})
		if firstToExpire.NotAfter.After(latest) {
			latest = firstToExpire.NotAfter
		}
	}
	return latest
}

// verifyAt returns an error unless a certificate is valid at a time, for a name and a usage.
func verifyAt(
	when time.Time, c tls.Certificate, authorities *x509.CertPool, name string, usage x509.ExtKeyUsage,
) error {
	_, err := chainsAt(when, c, authorities, name, usage)
	return err
}

// chainsAt returns the chains that make a certificate valid at a time, for a name and a usage.
func chainsAt(
	when time.Time, c tls.Certificate, authorities *x509.CertPool, name string, usage x509.ExtKeyUsage,
) ([][]*x509.Certificate, error) {
	intermediates := x509.NewCertPool()
	for _, der := range c.Certificate[1:] {
		if i, err := x509.ParseCertificate(der); err == nil {
			intermediates.AddCert(i)
		}
	}

	return c.Leaf.Verify(x509.VerifyOptions{
		DNSName:       name,
		Roots:         authorities,
		Intermediates: intermediates,
		CurrentTime:   when,
		KeyUsages:     []x509.ExtKeyUsage{usage},
	})
}

// expiresSoon is how long before a certificate's expiry Check starts to return an error. For a
// short-lived certificate, Check uses a quarter of its lifetime instead.
const expiresSoon = 14 * 24 * time.Hour
