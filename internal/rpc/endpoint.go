package rpc

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/multiformats/go-multiaddr"

	"errors"

	"github.com/skiffdb/skiff/internal/base/budget"
	"github.com/skiffdb/skiff/internal/base/logutil"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// Endpoint owns all connections of one node. Inbound connections arrive through its Port, and are
// dispatched by the kind in their preface. It is safe for concurrent use.
type Endpoint struct {
	config Config
	port   *Port
	group  string // the group name in the node's address, or ""
	dialer *dialer
	peers  *peerTable

	raftConns chan net.Conn // handed over by AcceptRaft

	ctx    context.Context
	cancel context.CancelFunc
	// counts served connections; Add is called in Port.acquireEndpoint, or while the count is above 0
	wg sync.WaitGroup

	memory         *budget.Memory // budget for requests from other nodes
	clients        clientCount
	pendingReplies atomic.Int64 // calls of answerPreface in progress
	warned         logutil.RepeatFilter

	mu    sync.Mutex
	conns map[*trackedConn]struct{} // all open connections, for Close
}

// Config configures an Endpoint. Address, Port or Listener, Transport, Timeout and Node are
// required.
type Config struct {
	Address   string // the node's advertised address, a canonical multiaddr
	Transport Transport
	Timeout   time.Duration // for dialing, for the handshake, and for the reply to a ping

	// Port is a listener that is shared with other nodes. If Port is nil, New creates a private
	// Port from the next four fields (see PortConfig), which is closed with the Endpoint.
	Port           *Port
	Listener       net.Listener
	Security       *secure.Layer
	MaxClients     int
	LargestRequest int64

	// IdleTimeout is the idle timeout of inbound connections: a connection that receives nothing
	// for this long is closed. 0 means no timeout.
	IdleTimeout time.Duration

	// InitialMembers returns the nodes that may open Raft, snapshot and repair connections while
	// this node has no cluster ID: the initial members, and later members that they have reported.
	// If InitialMembers is nil or returns nil, as on a node that joins a cluster, there is no such
	// restriction.
	InitialMembers func() []string

	Node     Node
	Services Services

	// Observe receives the connection events for all peers. Except for Pinged, it is called in
	// order and with a lock held. It must not call the Endpoint. It may be nil.
	Observe func(Event)

	// Warn receives problems that do not stop the Endpoint. It may be nil.
	Warn func(err error, msg string, args ...any)

	Logger *slog.Logger                // nil discards logs
	Cause  func(context.Context) error // returns why a context is done, for errors; default context.Cause
}

// Transport opens connections. Dial is called concurrently. ctx limits only the call, not the
// connection.
type Transport interface {
	Dial(ctx context.Context, address multiaddr.Multiaddr) (net.Conn, error)
}

// Services are the handlers for inbound connections. They are called concurrently.
type Services struct {
	Node            wire.Handler                            // serves requests from other nodes
	Client          func(ClientInfo) (wire.Config, Session) // sets up a new client connection
	Snapshot        func(from string, c net.Conn) error     // receives a snapshot from another node
	Repair          func(from string, c net.Conn) error     // sends the state to a member under repair
	Token           func(token string) error                // checks a client's access token; ErrToken if it is invalid
	AccessControlOn func() bool                             // access control is on: members need TLS despite AllowPlain
}

// ClientInfo holds the credentials of a client that has connected.
type ClientInfo struct {
	Token, As string           // the access token, and roles that restrict the client's own role
	Secured   *secure.Accepted // nil for a node without TLS
}

// Session is the state that a node keeps for a client's connection.
type Session interface {
	Idle() time.Duration // time since the last use; 0 while in use
	Close()              // called once, after the connection is closed
}

// New returns an Endpoint that can dial. It accepts no connections until Serve is called.
func New(c Config) *Endpoint {
	if c.Observe == nil {
		c.Observe = func(Event) {}
	}
	if c.Warn == nil {
		c.Warn = func(error, string, ...any) {}
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Cause == nil {
		c.Cause = context.Cause
	}

	if c.Services.Token == nil {
		c.Services.Token = func(string) error { return ErrToken }
	}
	if c.Services.Repair == nil {
		c.Services.Repair = func(string, net.Conn) error { return errors.ErrUnsupported }
	}
	if c.Services.AccessControlOn == nil {
		c.Services.AccessControlOn = func() bool { return false }
	}

	port := c.Port
	if port == nil {
		port = NewPort(PortConfig{
			Address:        c.Address,
			Listener:       c.Listener,
			Timeout:        c.Timeout,
			Security:       c.Security,
			MaxClients:     c.MaxClients,
			LargestRequest: c.LargestRequest,
			Warn:           c.Warn,
			Logger:         c.Logger,
		})
	}

	e := &Endpoint{
		config:    c,
		port:      port,
		peers:     newPeerTable(c.Observe),
		raftConns: make(chan net.Conn),
		memory:    port.memoryOfNode(),
		conns:     map[*trackedConn]struct{}{},
	}
	_, e.group = address.SplitGroup(c.Address)
	e.dialer = &dialer{
		transport: c.Transport,
		security:  port.config.Security,
		timeout:   c.Timeout,
		self:      c.Node.Self,
		cause:     c.Cause,
		peers:     e.peers,
		endpoint:  e,
	}
	e.ctx, e.cancel = context.WithCancel(context.Background())
	return e
}

// Address returns the node's advertised address.
func (e *Endpoint) Address() string { return e.config.Address }

// Serve starts to accept connections. If the Port is shared, Serve only registers the node with it.
func (e *Endpoint) Serve() {
	e.port.set(e.group, e)
	if ownsPort := e.config.Port == nil; ownsPort {
		e.port.Serve()
	}
}

// Close closes all connections and waits for the goroutines that serve them.
func (e *Endpoint) Close() (err error) {
	e.cancel()
	if ownsPort := e.config.Port == nil; ownsPort {
		err = e.port.stop()
		defer e.port.wg.Wait()
	}

	e.port.Remove(e.group)
	e.Disconnect()
	e.wg.Wait()
	return err
}

// Disconnect closes all open connections. New ones can be opened.
func (e *Endpoint) Disconnect() {
	e.mu.Lock()
	open := slices.Collect(maps.Keys(e.conns))
	e.mu.Unlock()

	for _, c := range open {
		_ = c.Close() // its owner sees the error
	}
}

// CloseReplaced closes the Raft, snapshot and repair connections with processes that are no longer
// the member at their address. Call it whenever the result of Node.Replaced may have changed.
func (e *Endpoint) CloseReplaced() {
	e.mu.Lock()
	var outdated []*trackedConn
	for t := range e.conns {
		if e.isStalePeer(t.peer) {
			outdated = append(outdated, t)
		}
	}
	e.mu.Unlock()

	for _, t := range outdated {
		t.hangUp()
	}
}

// Connections returns the number of open connections, including client connections.
func (e *Endpoint) Connections() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(e.conns)
}

// Clients returns the number of open client connections, and how many were rejected because of the
// connection limit.
func (e *Endpoint) Clients() (open int, refused uint64) {
	return e.port.clients.countsOf(e)
}

// Dial opens a raw connection to another node. Use a Pool for requests. The error is ErrUnreachable
// or ErrPeerRefused.
func (e *Endpoint) Dial(ctx context.Context, to string, kind wire.Kind) (net.Conn, error) {
	return e.dialer.dial(ctx, to, kind)
}

// AcceptRaft returns the next inbound Raft connection, or net.ErrClosed after Close.
func (e *Endpoint) AcceptRaft() (net.Conn, error) {
	select {
	case c := <-e.raftConns:
		return c, nil
	case <-e.ctx.Done():
		return nil, net.ErrClosed
	}
}

// handle passes an inbound connection, after its handshake, to the service for the kind that its
// preface names. secured is nil on a node without TLS.
func (e *Endpoint) handle(t *trackedConn, secured *secure.Accepted, p wire.Preface) {
	caller := dialerOf(p)
	if p.Kind != wire.KindClient {
		e.setPeer(t, caller)
	}
	if e.isStalePeer(caller) { // replaced since the handshake
		_ = t.Close()
		return
	}

	switch p.Kind {
	case wire.KindRaft:
		var c net.Conn = t
		if e.config.IdleTimeout > 0 {
			c = readTimeoutConn{Conn: t, limit: e.config.IdleTimeout}
		}
		select {
		case e.raftConns <- c:
		case <-e.ctx.Done():
			_ = c.Close()
		}
	case wire.KindRPC:
		e.serve(t, wire.Config{Handler: e.config.Services.Node, Budget: e.memory.NewShare()}, func() {})
	case wire.KindClient:
		cfg, session := e.config.Services.Client(ClientInfo{Token: p.Token, As: p.As, Secured: secured})
		e.port.clients.setIdleFunc(t, session.Idle) // lets the client limit evict the connection
		e.serve(t, cfg, session.Close)
	case wire.KindSnapshot:
		if err := e.config.Services.Snapshot(p.From, t); err != nil {
			e.config.Warn(fmt.Errorf("from %s: %w", p.From, err), "snapshot transfer failed")
		}
		_ = t.Close() // the sender has received the reply, or will retry
	case wire.KindRepair:
		if err := e.config.Services.Repair(p.From, t); err != nil {
			e.config.Warn(fmt.Errorf("to %s: %w", p.From, err), "cannot send the state for a repair")
		}
		_ = t.Close() // the receiver verifies the data
	}
}

// serve starts to serve requests on c, and calls done after the connection is closed, which happens
// at the latest when the Endpoint is closed. It uses a callback instead of a waiting goroutine,
// because there can be thousands of connections.
func (e *Endpoint) serve(c net.Conn, cfg wire.Config, done func()) {
	cfg.IdleTimeout = e.config.IdleTimeout
	conn := wire.NewConn(c, cfg)
	e.wg.Add(1)
	conn.WhenDone(func() {
		defer e.wg.Done()
		_ = conn.Close() // waits for the handlers
		done()
	})
}
