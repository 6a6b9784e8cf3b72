package server

import (
	"maps"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// callerOf returns the identity under which a client's requests run. The empty caller has all
// permissions, whereas access.Client("") is an anonymous client.
func (s *Server) callerOf(info rpc.ClientInfo) access.Caller {
	var caller access.Caller
	switch {
	case info.Secured == nil || info.Secured.Plain(): // no TLS
		caller = access.Client("")
	case s.isMember(info.Secured): // a member's certificate grants all permissions
		caller = ""
		s.warnOfIgnoredToken(info)
	case info.Token != "":
		caller = access.ClientWithToken(access.HashToken(info.Token))
	case access.CheckName(info.Secured.Name()) == nil: // the certificate's name is the role
		caller = access.Client(info.Secured.Name())
	default:
		caller = access.Client("")
	}
	if info.As != "" { // the client has asked to be restricted to these roles
		for role := range strings.SplitSeq(info.As, access.Separator) {
			caller = caller.As(role)
		}
	}
	if len(caller) > command.MaxCaller { // too long for a log entry, so treat it as anonymous
		return access.Client("")
	}
	return caller
}

// isMember reports whether a client has presented a member's certificate. The node's own counts even
// before the node knows the members, because a connection keeps the identity that it starts with.
func (s *Server) isMember(c *secure.Accepted) bool {
	if !c.HasCertificate() {
		return false
	}
	for _, addr := range append([]string{s.node.Address}, s.node.Members()...) {
		if c.CheckMember(addr) == nil {
			return true
		}
	}
	return false
}

// warnOfIgnoredToken warns, once per hour for each host, if a client with a member's certificate has
// sent an access token too. Its operator probably expects the token's permissions. But released
// versions grant all, and scripts may rely on that.
func (s *Server) warnOfIgnoredToken(info rpc.ClientInfo) {
	if info.Token == "" {
		return
	}

	from := info.Secured.RemoteAddr().String()
	if host, _, err := net.SplitHostPort(from); err == nil {
		from = host
	}
	if s.warned.First(from, time.Hour) {
		s.node.Logger.Warn("access token is ignored: a client with a member's certificate has full access; "+
			"to restrict it to the token's role, remove its certificate",
			"from", from, "certificate", info.Secured.Name())
	}
}

// credentialChecks tracks the connections whose credentials can become invalid without a change to
// a role's permissions. Each connection has a function that reports whether its credential is still
// valid. The zero value is empty.
type credentialChecks struct {
	mu    sync.Mutex
	conns map[*secure.Accepted]func() (valid bool)
}

// trackCredential registers a connection for CloseRevokedConns if its credential can become
// invalid. That applies to a member's certificate, and to an access token in a cluster without
// access control.
func (s *Server) trackCredential(info rpc.ClientInfo, caller access.Caller) {
	var valid func() bool
	switch {
	case caller == "": // authenticated by a member's certificate
		valid = func() bool { return s.isMember(info.Secured) }
	case info.Secured != nil && !info.Secured.Plain() && !info.Secured.HasCertificate(): // TLS with only a token
		token := access.HashToken(info.Token)
		valid = func() bool { return s.node.Admits(token) }
	default:
		return
	}
	s.credentials.add(info.Secured, valid)
	if !valid() { // it may have become invalid since the handshake
		_ = info.Secured.Close()
	}
}

// add tracks a connection. valid reports whether its certificate or token is still valid.
func (t *credentialChecks) add(c *secure.Accepted, valid func() bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.conns == nil {
		t.conns = map[*secure.Accepted]func() bool{}
	}
	t.conns[c] = valid
}

func (t *credentialChecks) remove(c *secure.Accepted) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.conns, c)
}

// all returns a copy of the tracked connections, each with the check of its credential.
func (t *credentialChecks) all() map[*secure.Accepted]func() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.conns)
}

// CloseRevokedConns closes the connections that use the certificate of a removed member, or a
// revoked access token. The clients may reconnect with their remaining credentials.
func (s *Server) CloseRevokedConns() {
	for c, valid := range s.credentials.all() {
		if !valid() {
			_ = c.Close() // cancels its requests
		}
	}
}
