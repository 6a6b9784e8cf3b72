package secure

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skiffdb/skiff/internal/rpc/address"
)

// Config configures a Layer. Certificates and keys are in PEM format.
type Config struct {
	SecretFile string // the cluster's secrets, instead of CertFile and KeyFile; then CAFile is optional

	CertFile, KeyFile string // this process's certificate and its key; optional for a client
	CAFile            string // the trusted CA certificates

	// MemberName is a name that every member's certificate must be valid for. If it is empty, each
	// certificate must be valid for the host in its member's address.
	MemberName string

	// AllowPlain also accepts plaintext connections. When dialing, this process tries TLS first,
	// and falls back to plaintext for nodes without TLS.
	AllowPlain bool
}

// ErrPlain means that the dialed node accepts only plaintext connections.
var ErrPlain = errors.New("the node accepts only connections without TLS")

// Layer secures the connections of a node or client. It reloads its files when they change. It is
// safe for concurrent use.
type Layer struct {
	config Config
	tokens *tokenSource // nil without an access token

	nodeSecrets atomic.Pointer[[]string] // the fingerprints that the last dialed node showed; see NewToken

	mu       sync.Mutex
	member   string // this process's member address; empty for a client
	creds    *credentials
	checked  time.Time // when the files were last checked for changes
	checking bool      // a call of current is checking the files
	failure  error     // the error of the last check
}

// New loads the files and returns a Layer.
func New(c Config) (*Layer, error) {
	const maxRetries = 5
	for try := 0; ; try++ {
		creds, err := c.load(nil)
		switch {
		case err == nil:
			return &Layer{config: c.absolute(), creds: creds, checked: time.Now()}, nil
		case try == maxRetries:
			return nil, fmt.Errorf("TLS: %w", err)
		}
		time.Sleep(20 * time.Millisecond) // the files may be in the middle of a replacement
	}
}

// Identify declares that this process is the member at addr. It returns an error if the other
// members would reject its certificate. From then on, a reloaded certificate is used only if it
// passes the same check.
func (l *Layer) Identify(addr string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.member = addr
	return l.checkMember(l.creds, addr)
}

// checkMember returns an error if other members would reject the certificate for a member at
// memberAddr. It ignores the certificate's expiry, which Check reports.
func (l *Layer) checkMember(creds *credentials, memberAddr string) error {
	if memberAddr == "" || len(creds.certificates) == 0 {
		return nil
	}

	leaf := creds.certificates[0].Leaf
	when := time.Now()
	if when.After(leaf.NotAfter) {
		when = leaf.NotAfter // verify an expired certificate as of its last valid moment
	}

	for _, use := range []struct {
		name  string // the host name to verify, or ""
		usage x509.ExtKeyUsage
	}{
		{usage: x509.ExtKeyUsageServerAuth},
		{usage: x509.ExtKeyUsageClientAuth},
		{name: l.memberName(memberAddr), usage: x509.ExtKeyUsageAny},
	} {
		err := verifyAt(when, creds.certificates[0], creds.authorities, use.name, use.usage)
		if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok &&
			invalid.Reason == x509.IncompatibleUsage {
			return fmt.Errorf("the certificate %s is not for server and client authentication, as a member's must be",
				l.config.CertFile)
		}
		if err != nil {
			return fmt.Errorf("other members would not accept the certificate %s, with the CAs in %s: %w",
				l.config.CertFile, l.config.CAFile, err)
		}
	}

	if !l.hasMemberMark(leaf) {
		return fmt.Errorf("other members would not accept the certificate %s: %w", l.config.CertFile, errNoMemberMark)
	}
	return nil
}

// AllowsPlain reports whether plaintext connections are accepted. It returns true for a nil Layer.
func (l *Layer) AllowsPlain() bool { return l == nil || l.config.AllowPlain }

// RequiredBy reports whether a *skiff.DB never uses a plaintext connection to reach its node. Package
// skiff sets it during its initialization, for the packages that are built on its API.
var RequiredBy func(db any) bool

// AsPlainClient returns a *skiff.DB of a *skiff.Node that has the permissions of a client without
// TLS. Package skiff sets it, like RequiredBy.
var AsPlainClient func(node any) (db any)

// memberName returns the name that the certificate of the member at an address must have.
func (l *Layer) memberName(addr string) string {
	if l.config.MemberName != "" {
		return l.config.MemberName
	}
	return address.Host(addr)
}

// Client performs the TLS handshake on an outbound connection to the node at to. On failure it
// closes the connection.
func (l *Layer) Client(ctx context.Context, c net.Conn, to string) (net.Conn, error) {
	creds, login := l.current(), l.login()
	if login.pin != "" {
		creds = &credentials{} // neither trust nor present a secret
	}

	t := tls.Client(c, l.clientConfig(creds, login, to))
	if err := t.HandshakeContext(ctx); err != nil {
		_ = c.Close() // the handshake error is more useful
		if login.failure != nil {
			err = fmt.Errorf("%w; the earlier token stays in use: %s", err, login.failure.Error())
		}
		return nil, fmt.Errorf("TLS: %w", l.explainHandshake(err))
	}

	// A member sends all data to its peers, so a client on a member's host must not pass for one.
	state := t.ConnectionState()
	if l.isMember() && !l.hasMemberMark(state.PeerCertificates[0]) {
		_ = c.Close()
		return nil, fmt.Errorf("TLS: the node's certificate: %w", errNoMemberMark)
	}

	l.nodeSecrets.Store(new(secretsIn(state.PeerCertificates)))

	secured := &conn{Conn: t, raw: c, token: login.token}
	secured.recheck.start(l, l.outboundPeer(state, creds, login), c)
	return secured, nil
}

func (l *Layer) clientConfig(creds *credentials, login login, to string) *tls.Config {
	config := &tls.Config{
		MinVersion: tls.VersionTLS13,
		ServerName: l.memberName(to),
		RootCAs:    creds.authorities,
		// Send the certificate even if the node does not list its CA, so that the node's refusal
		// states the real reason.
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return l.ownCertificate(creds, forever)
		},
	}

	if login.pin != "" || creds.issuer != nil {
		config.InsecureSkipVerify = true // verifyNode replaces the check of the chain and the host name
		config.VerifyConnection = func(state tls.ConnectionState) error {
			return l.verifyNode(creds, login, state.PeerCertificates, to)
		}
	}
	return config
}

// explainHandshake adds the likely cause to the error of an outbound handshake.
func (l *Layer) explainHandshake(err error) error {
	if header, ok := errors.AsType[tls.RecordHeaderError](err); ok && string(header.RecordHeader[:]) == plainReply {
		return ErrPlain
	}
	if l.config.CAFile == "" {
		return err // see explainDistrust
	}

	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return fmt.Errorf("no CA in %s has signed the node's certificate: %w", l.config.CAFile, err)
	}
	if _, ok := errors.AsType[x509.HostnameError](err); ok && l.config.MemberName == "" {
		return fmt.Errorf("%w; if the address comes from a registry, "+
			"set MemberName (--tls-member-name) to a name that all members' certificates have", err)
	}
	return err
}

// plainReply is the start of a plaintext node's response to a TLS handshake: a refusal in the
// format of package wire.
const plainReply = "skiff"

// Refused reports whether an error on an outbound connection means that the peer rejected this
// process's certificate. That error arrives only after the handshake has completed locally.
func Refused(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "remote error" // how crypto/tls reports an alert from the peer
}

// conn is a TLS connection that closes without a close_notify alert, because sending the alert
// could block Close. The framing above TLS already detects truncation.
type conn struct {
	*tls.Conn
	raw     net.Conn
	token   string // see TokenOf
	recheck recheck
}

func (c *conn) Close() error {
	c.recheck.stop()
	return c.raw.Close()
}

func (c *conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	return n, normalizeEOF(err)
}

// verify returns an error unless chain is a valid certificate chain for the member at addr.
func (l *Layer) verify(chain []*x509.Certificate, addr string) error {
	if len(chain) == 0 {
		return errors.New("no certificate")
	}

	creds := l.current()
	if creds.isOfSecret(chain) {
		return nil
	}

	err := verifyChain(chain, creds.authorities, l.memberName(addr), x509.ExtKeyUsageServerAuth, time.Now())
	if err == nil && !l.hasMemberMark(chain[0]) {
		return errNoMemberMark
	}
	return err
}

// errNoMemberMark refuses a certificate that only names a member's host. Its key usages prove nothing:
// step-ca, Vault and openssl also give those of a server to a client's certificate.
var errNoMemberMark = errors.New("it is not marked as a member's: issue one with 'skiff cert node', " +
	"or with OU=member in its subject, or give all members a common name for --tls-member-name")

// isMember reports whether this process has identified itself as a member.
func (l *Layer) isMember() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.member != ""
}

// Untrusted reports whether an error of Client is a certificate or TLS protocol error, so that a
// retry would also fail.
func Untrusted(err error) bool {
	_, badCertificate := errors.AsType[*tls.CertificateVerificationError](err)
	_, notTLS := errors.AsType[tls.RecordHeaderError](err)
	return badCertificate || notTLS || errors.Is(err, ErrPlain) || errors.Is(err, errNoMemberMark) || Refused(err)
}
