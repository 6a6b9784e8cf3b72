package rpc

import (
	"context"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	addrA = "/ip4/10.0.0.1/tcp/9490"
	addrB = "/ip4/10.0.0.2/tcp/9490"

	methodAny byte = 10 // any method except MethodPing
)

// someNode is a Node with a fixed identity and empty greetings.
type someNode struct {
	self     HandshakeID
	replaced func(address string, is HandshakeID) bool // nil: no process is replaced
}

func (n *someNode) Self() HandshakeID                                      { return n.self }
func (n *someNode) LoggedClusterID() wire.ClusterID                        { return wire.ClusterID{} }
func (n *someNode) Greeting(string) wire.Greeting                          { return wire.Greeting{} }
func (n *someNode) PrefaceReceived(wire.Preface, wire.PrefaceReply)        {}
func (n *someNode) PeerConnected(string, HandshakeID, wire.Greeting, bool) {}
func (n *someNode) Replaced(address string, is HandshakeID) bool {
	return n.replaced != nil && n.replaced(address, is)
}

// noSession is a Session without state.
type noSession struct{}

func (noSession) Idle() time.Duration { return 0 }
func (noSession) Close()              {}

// testPeer is a node's network layer, without the rest of the node.
type testPeer struct {
	*Endpoint
	pool *Pool
	seen memnet.DialLog

	mu     sync.Mutex
	events []Event
}

// newTestPeer listens at addr and handles requests with serve. idle is the idle timeout of its
// connections.
func newTestPeer(t *testing.T, net *memnet.Network, addr string, idle time.Duration, serve wire.Handler) *testPeer {
	t.Helper()
	return newPostOf(t, net, addr, idle, &someNode{}, serve)
}

func newPostOf(t *testing.T, network *memnet.Network, addr string, idle time.Duration, n Node, serve wire.Handler) *testPeer {
	t.Helper()
	p := &testPeer{}
	parsed, err := address.Parse(addr)
	require.NoError(t, err)
	host := network.Host(addr)
	l, err := host.Listen(t.Context(), parsed)
	require.NoError(t, err)
	p.Endpoint = New(Config{
		Address:     addr,
		Listener:    l,
		Transport:   p.seen.Around(host),
		Timeout:     time.Second,
		IdleTimeout: 2 * idle,
		Node:        n,
		Observe:     p.record,
		Services: Services{
			Node:     serve,
			Client:   func(ClientInfo) (wire.Config, Session) { return wire.Config{Handler: serve}, noSession{} },
			Snapshot: func(string, net.Conn) error { return nil },
		},
	})
	p.Serve()
	p.pool = p.NewPool(idle)
	t.Cleanup(func() {
		require.NoError(t, p.Close())
		p.pool.Close()
	})
	return p
}

// call sends a request other than a ping.
func (p *testPeer) call(ctx context.Context, to string, payload []byte) error {
	_, err := p.pool.Call(ctx, to, methodAny, payload)
	return err
}

func (p *testPeer) record(e Event) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.events = append(p.events, e)
}

// reported returns the events of certain kinds, and clears all events.
func (p *testPeer) reported(kinds ...EventKind) (events []Event) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, e := range p.events {
		if slices.Contains(kinds, e.Kind) {
			events = append(events, e)
		}
	}
	p.events = nil
	return events
}

func echo(_ context.Context, _ byte, payload []byte) ([]byte, error) { return payload, nil }
