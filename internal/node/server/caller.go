package server

import (
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/statemachine/access"
)

// callerOf returns the identity under which a client's requests run. The empty caller has all
// permissions, whereas access.Client("") is a client without TLS.
func (s *Server) callerOf(info rpc.ClientInfo) access.Caller {
	var caller access.Caller
	switch {
	case info.Secured == nil || info.Secured.Plain(): // no TLS
		caller = access.Client("")
	case info.Token != "": // it wins over any certificate
		caller = access.ClientWithToken(access.HashToken(info.Token))
	case s.isMember(info.Secured): // a member's certificate grants all permissions
		caller = ""
	default:
		caller = access.Client(access.RoleNamed(info.Secured.Name()))
	}

	if info.As != "" { // the client has asked to be restricted to these roles
		for role := range strings.SplitSeq(info.As, access.Separator) {
			caller = caller.As(role)
		}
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

// memberConns is the set of client connections that have all permissions because of a member's
// certificate. Other credentials need no tracking, because each request checks them. The zero value
// is empty.
type memberConns struct {
	mu    sync.Mutex
	conns map[*secure.Accepted]bool
}

// trackCredential registers a member's connection for CloseRevokedConns.
func (s *Server) trackCredential(info rpc.ClientInfo, caller access.Caller) {
	if caller != "" {
		return
	}

	s.credentials.add(info.Secured)
	if !s.isMember(info.Secured) { // it may have been removed since the handshake
		_ = info.Secured.Close()
	}
}

func (m *memberConns) add(c *secure.Accepted) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.conns == nil {
		m.conns = map[*secure.Accepted]bool{}
	}
	m.conns[c] = true
}

func (m *memberConns) remove(c *secure.Accepted) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.conns, c)
}

func (m *memberConns) all() []*secure.Accepted {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Collect(maps.Keys(m.conns))
}

// CloseRevokedConns closes the connections that use the certificate of a removed member. If such a
// client reconnects, it has the role that its certificate names.
func (s *Server) CloseRevokedConns() {
	for _, c := range s.credentials.all() {
		if !s.isMember(c) {
			_ = c.Close() // cancels its requests
		}
	}
}
