package secure

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"slices"
	"sync"
	"time"
)

// recheckEvery is the interval at which the certificate of an open connection is checked. A check
// sees the old files while another one reloads them. So two intervals and checkEvery must stay below
// the 30 s that the manual promises.
const recheckEvery = 10 * time.Second

// peer is the other end of an open connection.
type peer struct {
	chain   []*x509.Certificate
	since   time.Time      // when the handshake verified the chain
	roots   *x509.CertPool // the CAs of the latest successful verification
	expires time.Time      // when that verification must be repeated; zero for a member

	// secrets are the fingerprints that the peer's access token may have. The peer must reconnect once
	// any is deleted.
	secrets []string

	// token is this client's own, if it comes from a file. A connection keeps the permissions of its
	// token, so it must be replaced with that token, which is usually revoked next.
	token string
}

// newPeer returns a peer whose certificate's expiry is ignored. That is for members: they tend to
// expire together, and a cluster that keeps its connections leaves time to replace the files.
func newPeer(state tls.ConnectionState, creds *credentials) *peer {
	return &peer{chain: state.PeerCertificates, since: time.Now(), roots: creds.authorities}
}

// outboundPeer returns the peer of a dialed connection.
func (l *Layer) outboundPeer(state tls.ConnectionState, creds *credentials, login login) *peer {
	p := newPeer(state, creds)
	if login.pin != "" {
		p.chain = nil // only the token can change the trusted CA
	}
	if l.tokens != nil && l.tokens.file != "" {
		p.token = login.token
	}
	return p
}

// inboundPeer returns the peer of an accepted connection, which may be a client.
func (l *Layer) inboundPeer(state tls.ConnectionState, creds *credentials) *peer {
	p := newPeer(state, creds)
	if len(p.chain) == 0 || !l.hasMemberMark(p.chain[0]) {
		p.expires = latestExpiry(state.VerifiedChains)
	}
	return p
}

// httpPeer is inboundPeer for HTTPS. This package does not see the tokens in the requests, so a client
// without a certificate may rely on any secret.
func (l *Layer) httpPeer(state tls.ConnectionState, creds *credentials) *peer {
	p := l.inboundPeer(state, creds)
	if len(p.chain) == 0 {
		p.secrets = creds.secrets
	}
	return p
}

// hasMemberMark reports whether a certificate was issued for a member. It verifies no signature.
func (l *Layer) hasMemberMark(leaf *x509.Certificate) bool {
	return slices.Contains(leaf.Subject.OrganizationalUnit, "member") ||
		l.config.MemberName != "" && leaf.VerifyHostname(l.config.MemberName) == nil
}

// mayStay reports whether the peer may stay connected.
func (p *peer) mayStay(l *Layer) bool {
	if p.token != "" && p.token != l.login().token {
		return false
	}

	creds := l.current()
	if len(p.chain) > 0 && !p.isTrusted(creds.authorities) {
		return false
	}
	isDeleted := func(secret string) bool { return !slices.Contains(creds.secrets, secret) }
	return !slices.ContainsFunc(p.secrets, isDeleted)
}

// isTrusted reports whether the peer's certificate holds under the given CAs. It verifies signatures
// only if something has changed, because a node can have thousands of connections.
func (p *peer) isTrusted(roots *x509.CertPool) bool {
	isMember := p.expires.IsZero()
	if roots.Equal(p.roots) && (isMember || time.Now().Before(p.expires)) {
		return true
	}
	p.roots = roots

	chains, err := verifiedChains(p.chain, roots, "", x509.ExtKeyUsageAny, time.Now())
	if isMember {
		return err == nil || verifyChain(p.chain, roots, "", x509.ExtKeyUsageAny, p.since) == nil
	}
	p.expires = latestExpiry(chains)
	return err == nil
}

// recheck closes a connection once its peer is no longer trusted. The connection's Close must call
// stop. The zero value is ready to start.
type recheck struct {
	mu      sync.Mutex
	timer   *time.Timer
	stopped bool
}

// start checks p periodically. It does nothing if p relies on no file.
func (r *recheck) start(l *Layer, p *peer, c io.Closer) {
	if len(p.chain) == 0 && len(p.secrets) == 0 && p.token == "" {
		return
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if r.stopped {
		return
	}
	r.timer = time.AfterFunc(recheckEvery, func() {
		if p.mayStay(l) {
			r.start(l, p, c)
		} else {
			_ = c.Close() // the peer learns the reason from its next handshake
		}
	})
}

func (r *recheck) stop() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stopped = true
	if r.timer != nil {
		r.timer.Stop()
	}
}

// Listener serves HTTPS on inner, with the configuration of [Layer.HTTP]. It closes a connection
// once the client's certificate has expired, or its CA is no longer trusted.
func (l *Layer) Listener(inner net.Listener, protocols ...string) net.Listener {
	return tls.NewListener(recheckListener{inner}, l.HTTP(protocols...))
}

// recheckListener gives each connection a recheck, which the handshake starts.
type recheckListener struct{ net.Listener }

func (l recheckListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &recheckConn{Conn: c}, nil
}

type recheckConn struct {
	net.Conn
	recheck recheck
}

func (c *recheckConn) Close() error {
	c.recheck.stop()
	return c.Conn.Close()
}
