package ws

import (
	"context"
	"io"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/coder/websocket"
)

// NoOrigin, in [Gateway.Origins], allows requests without an Origin header. Members and clients
// outside a browser send none.
const NoOrigin = ""

const (
	tlsHandshake = 22               // the first byte of a TLS connection (RFC 8446, section 5.1)
	setupTimeout = 10 * time.Second // for the first byte, and for connecting to the node
)

// Gateway is an HTTP handler that forwards WebSockets to one node.
//
// It forwards only TLS, in which the node authenticates the caller. A node that accepts plaintext
// would give each visitor a member's permissions.
type Gateway struct {
	// Node is the HOST:PORT on which the node listens. Nothing in a request can change it.
	Node string

	// Origins lists the exact origins whose pages may connect, such as "https://app.example". The
	// gateway's own origin must be listed too. This keeps other sites from using their visitors'
	// browsers to reach the node. It is not authentication: other programs can send any origin.
	Origins []string
}

// ServeHTTP forwards until either side closes, or the request's context is canceled.
func (g Gateway) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !slices.Contains(g.Origins, r.Header.Get("Origin")) {
		http.Error(w, "this origin is not in Gateway.Origins", http.StatusForbidden)
		return
	}

	// InsecureSkipVerify turns off only the library's origin check. That one accepts any origin
	// that matches the Host header, and with DNS rebinding, another site chooses both.
	socket, err := websocket.Accept(w, r, &websocket.AcceptOptions{InsecureSkipVerify: true})
	if err != nil {
		return // Accept has replied
	}

	stream := websocket.NetConn(r.Context(), socket, websocket.MessageBinary)
	if !startsWithTLS(stream) {
		_ = socket.Close(websocket.StatusPolicyViolation, "the gateway forwards only TLS")
		return
	}

	node, err := g.connect(r.Context())
	if err != nil {
		_ = socket.Close(websocket.StatusBadGateway, "the node is unreachable")
		return
	}
	relay(stream, node)
}

// startsWithTLS consumes the first byte. That suffices, since a node decides by the same byte.
func startsWithTLS(stream net.Conn) bool {
	var first [1]byte
	_ = stream.SetReadDeadline(time.Now().Add(setupTimeout)) // never fails on a WebSocket
	_, err := io.ReadFull(stream, first[:])
	_ = stream.SetReadDeadline(time.Time{})
	return err == nil && first[0] == tlsHandshake
}

// connect dials the node, and sends the byte that startsWithTLS has consumed.
func (g Gateway) connect(ctx context.Context) (net.Conn, error) {
	dialer := net.Dialer{Timeout: setupTimeout}
	node, err := dialer.DialContext(ctx, "tcp", g.Node)
	if err != nil {
		return nil, err
	}
	if _, err := node.Write([]byte{tlsHandshake}); err != nil {
		_ = node.Close() // err is the more useful error
		return nil, err
	}
	return node, nil
}
