package server

import (
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// An access token grants nothing on a plaintext connection, even if the node also accepts TLS.
func TestPlaintextClientIsAnonymous(t *testing.T) {
	got := new(Server).callerOf(rpc.ClientInfo{Secured: new(secure.Accepted), Token: "secret"})
	if got != access.Client("") {
		t.Errorf("got %v, want an anonymous client", got)
	}
}

// A credential may become invalid before its connection is tracked, so tracking checks it again.
func TestInvalidCredentialClosesNewConnection(t *testing.T) {
	conn, peer := net.Pipe()
	defer func() { require.NoError(t, peer.Close()) }()
	s := &Server{node: Node{Members: func() []string { return []string{"node"} }}}
	s.trackCredential(rpc.ClientInfo{Secured: &secure.Accepted{Conn: conn}}, "") // no member's certificate
	if err := conn.SetDeadline(time.Time{}); !errors.Is(err, io.ErrClosedPipe) {
		t.Errorf("got %v, want a closed connection", err)
	}
}
