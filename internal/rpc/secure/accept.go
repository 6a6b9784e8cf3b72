package secure

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"time"
)

// handshakeRecord is the first byte of a TLS connection.
const handshakeRecord = 0x16

// Accepted is an inbound connection that may or may not use TLS. Before Handshake, only Close and
// the deadline methods may be called.
type Accepted struct {
	net.Conn // the raw connection, below TLS
	layer    *Layer
	stream   io.ReadWriter // what Read and Write use: TLS, or the plaintext connection
	tls      *tls.Conn     // nil for a plaintext connection
	secrets  []string      // the fingerprints that were trusted at the handshake

	recheck      recheck // of the peer's certificate
	tokenRecheck recheck // of the secret that its access token names
}

// Accept wraps an inbound connection. It does no I/O.
func (l *Layer) Accept(c net.Conn) *Accepted { return &Accepted{Conn: c, layer: l} }

// Handshake detects whether the peer uses TLS and, if so, performs the TLS handshake. The caller
// must set a deadline.
func (a *Accepted) Handshake() error {
	first := make([]byte, 1)
	if _, err := io.ReadFull(a.Conn, first); err != nil {
		return err
	}

	replay := &prefixed{Conn: a.Conn, prefix: first}
	if first[0] != handshakeRecord {
		a.stream = replay
		return nil
	}

	creds := a.layer.current()
	a.secrets = creds.secrets
	a.tls = tls.Server(replay, &tls.Config{
		MinVersion:             tls.VersionTLS13,
		GetCertificate:         a.layer.serverCertificate(creds),
		ClientAuth:             tls.VerifyClientCertIfGiven,
		ClientCAs:              creds.authorities,
		SessionTicketsDisabled: true, // verify the certificate on every connection
	})
	a.stream = a.tls
	if err := a.tls.Handshake(); err != nil {
		return fmt.Errorf("TLS: %w", err)
	}

	a.recheck.start(a.layer, a.layer.inboundPeer(a.tls.ConnectionState(), creds), a.Conn)
	return nil
}

// Close implements net.Conn.
func (a *Accepted) Close() error {
	a.recheck.stop()
	a.tokenRecheck.stop()
	return a.Conn.Close()
}

// Plain reports whether the connection is plaintext.
func (a *Accepted) Plain() bool { return a.tls == nil }

// HasCertificate reports whether the peer presented a certificate from a trusted CA.
func (a *Accepted) HasCertificate() bool {
	return a.tls != nil && len(a.tls.ConnectionState().PeerCertificates) > 0
}

// Name returns the common name in the peer's certificate, or "" if there is no certificate.
func (a *Accepted) Name() string {
	if !a.HasCertificate() {
		return ""
	}
	return a.tls.ConnectionState().PeerCertificates[0].Subject.CommonName
}

// CheckMember returns an error unless the peer's certificate is valid for the member at addr. It
// returns nil for a plaintext connection, which cannot be checked.
func (a *Accepted) CheckMember(addr string) error {
	if a.tls == nil {
		return nil
	}
	return a.layer.verify(a.tls.ConnectionState().PeerCertificates, addr)
}

// CheckToken returns an error if the peer's access token names a secret that is not trusted. The
// connection closes if that secret is deleted later.
func (a *Accepted) CheckToken(token string) error {
	if secret := fingerprintOf(token); slices.Contains(a.secrets, secret) {
		a.tokenRecheck.start(a.layer, &peer{secrets: []string{secret}}, a.Conn)
	}
	return CheckFingerprint(token, a.secrets)
}

// Read implements net.Conn.
func (a *Accepted) Read(b []byte) (int, error) {
	n, err := a.stream.Read(b)
	return n, normalizeEOF(err)
}

// Write implements net.Conn.
func (a *Accepted) Write(b []byte) (int, error) { return a.stream.Write(b) }

// normalizeEOF maps io.ErrUnexpectedEOF to io.EOF, so that a closed TLS connection looks like a
// closed plaintext connection.
func normalizeEOF(err error) error {
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return io.EOF
	}
	return err
}

// prefixed is a connection that first replays bytes that were already read from it.
type prefixed struct {
	net.Conn
	prefix []byte
}

func (p *prefixed) Read(b []byte) (int, error) {
	if len(p.prefix) > 0 && len(b) > 0 {
		n := copy(b, p.prefix)
		p.prefix = p.prefix[n:]
		return n, nil
	}
	return p.Conn.Read(b)
}

// httpLifetime is the lifetime of an HTTP server's certificate from a secret. Some browsers refuse
// long lifetimes.
const httpLifetime = 30 * 24 * time.Hour

// HTTP returns the TLS configuration for an HTTP server. Client certificates are optional; a
// request without one has no verified chains. If protocols contains "h2", clients that offer HTTP/2
// get it.
func (l *Layer) HTTP(protocols ...string) *tls.Config {
	return &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		creds := l.current()
		var chosen []string // nil without a common protocol, so that a client that offers only http/1.0 is accepted
		for _, p := range protocols {
			if slices.Contains(hello.SupportedProtos, p) {
				chosen = append(chosen, p)
			}
		}

		return &tls.Config{
			NextProtos:             chosen,
			MinVersion:             tls.VersionTLS12,
			GetCertificate:         l.httpCertificate(creds),
			ClientAuth:             tls.VerifyClientCertIfGiven,
			ClientCAs:              creds.authorities,
			SessionTicketsDisabled: true,
			VerifyConnection: func(state tls.ConnectionState) error {
				if c, ok := hello.Conn.(*recheckConn); ok {
					c.recheck.start(l, l.httpPeer(state, creds), c)
				}
				return nil
			},
		}, nil
	}}
}
