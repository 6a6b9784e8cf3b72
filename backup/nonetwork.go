package backup

import (
	"context"
	"errors"
	"net"
	"sync"

	"github.com/multiformats/go-multiaddr"
)

// noNetwork is a [skiff.Transport] that neither makes nor accepts connections. Restore uses it for
// the temporary node that it starts on the restored data.
type noNetwork struct{}

var errNoNetwork = errors.New("a node that is being restored has no network")

func (noNetwork) Dial(context.Context, multiaddr.Multiaddr) (net.Conn, error) {
	return nil, errNoNetwork
}

func (noNetwork) Listen(_ context.Context, address multiaddr.Multiaddr) (net.Listener, error) {
	return &idleListener{address: address.String(), closed: make(chan struct{})}, nil
}

// idleListener is a listener whose Accept blocks until Close. It is also its own net.Addr.
type idleListener struct {
	address string
	once    sync.Once
	closed  chan struct{}
}

func (s *idleListener) Accept() (net.Conn, error) {
	<-s.closed
	return nil, net.ErrClosed
}

func (s *idleListener) Close() error {
	s.once.Do(func() { close(s.closed) })
	return nil
}

func (s *idleListener) Addr() net.Addr  { return s }
func (s *idleListener) Network() string { return "none" }
func (s *idleListener) String() string  { return s.address }
