// Package ws carries Skiff's connections over WebSockets: from a browser, or through an ingress
// that routes only HTTP. [Transport] dials them. Each node still listens on TCP, and its [Gateway]
// forwards to it.
package ws

import (
	"context"
	"net"

	"github.com/coder/websocket"
	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"
)

// Transport implements skiff.Transport, for clients and for members. Both must also set the option
// TLS.
type Transport struct {
	// URL returns the URL of the [Gateway] of the node at HOST:PORT.
	URL func(node string) string
}

// Listen listens on TCP.
func (Transport) Listen(ctx context.Context, address multiaddr.Multiaddr) (net.Listener, error) {
	network, host, err := manet.DialArgs(address)
	if err != nil {
		return nil, err
	}
	return new(net.ListenConfig).Listen(ctx, network, host)
}

// Dial opens a WebSocket to the gateway of a node.
func (t Transport) Dial(ctx context.Context, address multiaddr.Multiaddr) (net.Conn, error) {
	_, node, err := manet.DialArgs(address)
	if err != nil {
		return nil, err
	}
	socket, _, err := websocket.Dial(ctx, t.URL(node), nil) //nolint:bodyclose // Dial owns the body
	if err != nil {
		return nil, err
	}
	stream := websocket.NetConn(context.Background(), socket, websocket.MessageBinary)

	// Skiff needs deadlines that leave the connection open, and a Close that does not wait for the
	// peer. The stream has neither, and a pipe has both.
	near, far := net.Pipe()
	go relay(far, stream)
	return near, nil
}
