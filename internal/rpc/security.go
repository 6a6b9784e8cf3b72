package rpc

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/problem"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// checkSecurity refuses a dialer that must use TLS but does not, a TLS client without valid
// credentials, and a node whose certificate does not match its claimed address. It returns the zero
// reply, whose Refused is wire.Accepted, if the dialer passes.
func (e *Endpoint) checkSecurity(c net.Conn, secured *secure.Accepted, p wire.Preface) (reply wire.PrefaceReply) {
	switch {
	case secured == nil: // this node has no TLS
	case secured.Plain() && !e.port.config.Security.AllowsPlain():
		reply.Refused = wire.RefusedTLS
		reply.Message = e.config.Address + " accepts only connections with TLS"
	case secured.Plain() && p.Kind != wire.KindClient && e.config.Services.AccessControlOn():
		reply.Refused = wire.RefusedTLS
		reply.Message = e.config.Address + " accepts members only with TLS, because access control is on"
	case p.Kind == wire.KindClient && !secured.Plain():
		reply = e.checkClient(secured, p.Token)
	case p.Kind != wire.KindClient:
		if err := secured.CheckMember(p.From); err != nil {
			reply.Refused = wire.RefusedMember
			reply.Message = fmt.Sprintf("the certificate is not that of a member at %s: %v", p.From, err)
		}
	}
	switch {
	case reply.Refused != wire.Accepted:
		e.warnOnce(c, reply.Refused.String(), errors.New(reply.Message))
	case secured != nil && secured.Plain() && e.warned.First(hostOf(c)+" plain", repeatWarning):
		e.config.Logger.Info("connection without TLS accepted", "from", hostOf(c), "kind", p.Kind)
	}
	return reply
}

// checkClient refuses a TLS client without credentials, or with the token of a deleted secret.
func (e *Endpoint) checkClient(secured *secure.Accepted, token string) (reply wire.PrefaceReply) {
	if !secured.HasCertificate() {
		reply = e.checkToken(token)
	}
	if err := secured.CheckToken(token); err != nil && reply.Refused == wire.Accepted {
		reply.Refused = wire.RefusedSecret
		reply.Message = err.Error()
	}
	return reply
}

// checkToken refuses a client without a certificate unless it has a valid access token, so that
// unauthenticated clients cannot hold connections.
func (e *Endpoint) checkToken(token string) (reply wire.PrefaceReply) {
	if token == "" {
		reply.Refused = wire.RefusedMember
		reply.Message = e.config.Address + " requires an access token (--token-file), or a client certificate"
		return reply
	}
	switch err := e.config.Services.Token(token); {
	case errors.Is(err, ErrToken):
		reply.Refused = wire.RefusedToken
		reply.Message = "unknown or revoked"
	case err != nil:
		reply.Refused = wire.RefusedOther
		reply.Message = fmt.Sprintf("%s cannot check the access token: %v", e.config.Address, err)
	}
	return reply
}

// repeatWarning is the minimum time between two equal warnings of warnOnce.
const repeatWarning = time.Hour

// warnOnce logs a refused connection, at most once per repeatWarning for each host and reason.
func (e *Endpoint) warnOnce(c net.Conn, reason string, err error) {
	if e.warned.First(hostOf(c)+" "+reason, repeatWarning) {
		e.config.Warn(fmt.Errorf("%s: %w", hostOf(c), err), "connection refused")
	}
}

func hostOf(c net.Conn) string {
	addr := c.RemoteAddr().String()
	if host, _, err := net.SplitHostPort(addr); err == nil {
		return host
	}
	return addr
}

// connectSecurely connects to a node, with TLS if it is configured locally. The error is
// ErrUnreachable or ErrPeerRefused.
func (d *dialer) connectSecurely(ctx context.Context, to string, kind wire.Kind) (net.Conn, error) {
	c, err := d.connect(ctx, to)
	if err != nil || d.security == nil {
		return c, d.unreachable(to, err)
	}
	s, err := d.security.Client(ctx, c, to)
	switch {
	case err == nil:
		return s, nil
	case errors.Is(err, secure.ErrPlain) && d.mayFallBack(kind):
		c, err = d.connect(ctx, to)
		return c, d.unreachable(to, err)
	case ctx.Err() != nil:
		return nil, d.unreachable(to, d.cause(ctx))
	case secure.Untrusted(err):
		p := problem.Problem{Code: problem.BadCertificate, Member: to, Detail: err.Error()}
		if errors.Is(err, secure.ErrPlain) {
			p.Code = problem.TLSUnused
		}
		return nil, turnedAway{problem.With(fmt.Errorf("%w: %s: %w", errs.ErrPeerRefused, to, err), p)}
	}
	return nil, d.unreachable(to, err)
}

// mayFallBack reports whether a dial may be retried in plaintext if the peer has no TLS. With
// access control, members need a certificate. A repair always needs one: a damaged state cannot
// tell whether access control is on, and the peer's data replaces it.
func (d *dialer) mayFallBack(kind wire.Kind) bool {
	if !d.security.AllowsPlain() || kind == wire.KindRepair {
		return false
	}
	return d.endpoint == nil || !d.endpoint.config.Services.AccessControlOn()
}

// unreachable wraps err in ErrUnreachable. It returns nil if err is nil.
func (d *dialer) unreachable(to string, err error) error {
	if err == nil {
		return nil
	}
	return errs.Unreachable(to, err)
}
