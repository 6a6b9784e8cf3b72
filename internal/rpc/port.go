package rpc

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/skiffdb/skiff/internal/base/budget"
	"github.com/skiffdb/skiff/internal/base/descriptors"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// Port is a listener that one or more nodes share, along with the TLS certificate and the limits on
// connections and request memory. Each connection starts with a preface that names a group. Port
// passes the connection to the Endpoint of that group's node. A node without a group has the group
// name "". Port is safe for concurrent use.
type Port struct {
	config PortConfig

	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup // the accept loop, and one goroutine per connection until it is handed over

	memory     *budget.Memory // budget for requests from other nodes
	clients    *clientLimit
	handshakes chan struct{} // semaphore for handshakes in progress
	// fallback stands in for a node's Endpoint in the security checks and warnings, for connections
	// that reach no node.
	fallback *Endpoint

	mu              sync.Mutex
	nodes           map[string]*Endpoint  // by group name; nil while the node is starting
	awaitingPreface map[net.Conn]struct{} // connections whose preface has not arrived
	startingUntil   time.Time             // see startupPeriod
	listeningSince  time.Time             // Listening.Since of the groups that are not in idleGroups
	idleGroups      map[string]Listening  // by group name; at most maxIdleGroups
}

// PortConfig configures a Port. Address, Listener and Timeout are required.
type PortConfig struct {
	Address  string        // without a group; used in messages
	Listener net.Listener  // the Port closes it
	Timeout  time.Duration // for the handshake

	// Security encrypts connections and checks certificates. If it is nil, there is no TLS.
	Security *secure.Layer

	// Shared means that several nodes use the Port. Each node can then use at most half of
	// MaxClients and half of the request memory.
	Shared     bool
	MaxClients int // limit of client connections; 0: derived from the file descriptor limit
	// LargestRequest is the size in bytes of the largest request that a peer must be able to send.
	// Each connection may use an eighth of the request memory, or this much if that is more.
	LargestRequest int64

	Warn   func(err error, msg string, args ...any) // receives problems that do not stop the Port; may be nil
	Logger *slog.Logger                             // nil discards logs
}

// nodeMemory is the memory budget, in bytes, for requests from other nodes. That includes the
// requests that they forward for their clients.
const nodeMemory = 256 << 20

// startupPeriod is how long a shared Port tells the dialers of unknown groups to retry. It opens
// before its nodes are created, and each of them registers its group before it touches the disk.
const startupPeriod = time.Second

// NewPort returns a Port. It accepts no connections until Serve is called.
func NewPort(c PortConfig) *Port {
	if c.Warn == nil {
		c.Warn = func(error, string, ...any) {}
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.MaxClients == 0 {
		c.MaxClients = descriptors.Plan().Clients
	}

	perNode := c.MaxClients
	if c.Shared {
		perNode = (perNode + 1) / 2
	}

	p := &Port{
		config:          c,
		startingUntil:   time.Now().Add(startupPeriod),
		memory:          budget.NewMemory(nodeMemory, c.LargestRequest),
		clients:         newClientLimit(c.MaxClients, perNode),
		handshakes:      make(chan struct{}, descriptors.Plan().Arriving),
		nodes:           map[string]*Endpoint{},
		awaitingPreface: map[net.Conn]struct{}{},
		idleGroups:      map[string]Listening{},
	}

	// The fallback checks connections that reach no node. Without a node it cannot verify access
	// tokens, so it accepts any.
	p.fallback = &Endpoint{port: p, config: Config{
		Address: c.Address,
		Warn:    c.Warn,
		Logger:  c.Logger,
		Services: Services{
			Token:           func(string) error { return nil },
			AccessControlOn: func() bool { return false },
		},
	}}

	p.ctx, p.cancel = context.WithCancel(context.Background())
	return p
}

// Serve starts to accept connections.
func (p *Port) Serve() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.listeningSince = openingTime(p.config.Listener)
	p.wg.Go(p.acceptLoop)
}

// Close closes the listener, and waits for the Port's goroutines. The nodes must have closed their
// Endpoints.
func (p *Port) Close() error {
	err := p.stop()
	p.wg.Wait()
	return err
}

// stop closes the listener, and the connections that no node serves yet.
func (p *Port) stop() error {
	p.cancel()
	err := p.config.Listener.Close()
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.awaitingPreface {
		_ = c.Close() // the reading goroutine sees the error
	}
	return err
}

// memoryOfNode returns the memory budget for requests to one node. On a shared Port, a node may use
// only half of the total.
func (p *Port) memoryOfNode() *budget.Memory {
	if !p.config.Shared {
		return p.memory
	}
	return p.memory.Half(p.config.LargestRequest)
}

// Expect registers a group whose node is starting. Until the node's Endpoint serves, dialers are
// told to retry.
func (p *Port) Expect(group string) { p.set(group, nil) }

// set routes a group's connections to e.
func (p *Port) set(group string, e *Endpoint) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.nodes[group] = e
}

// Remove unregisters a group, so that new connections to it are refused.
func (p *Port) Remove(group string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.nodes, group)
	p.startingUntil = time.Time{} // this group is not starting

	// The calls so far went to the node, and its successor may have no data.
	p.setListening(group, Listening{Since: time.Now()})
}

// acquireEndpoint returns the Endpoint of a group. It returns nil if the group is unknown, or if
// its node is starting; starting is true in the second case. If e is not nil, the caller must call
// e.wg.Done; the Endpoint's Close waits for that.
func (p *Port) acquireEndpoint(group string) (e *Endpoint, starting bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	e, known := p.nodes[group]
	if e != nil {
		e.wg.Add(1)
	}
	mayRegister := p.config.Shared && group != "" && time.Now().Before(p.startingUntil)
	return e, e == nil && (known || mayRegister)
}

// acceptLoop accepts connections until the Port stops. It waits for a handshake slot before each
// Accept, and backs off after errors.
func (p *Port) acceptLoop() {
	const minDelay, maxDelay = 5 * time.Millisecond, time.Second
	delay := minDelay
	for {
		select {
		case p.handshakes <- struct{}{}:
		case <-p.ctx.Done():
			return
		}

		c, err := p.config.Listener.Accept()
		switch {
		case err == nil:
			delay = minDelay
			p.wg.Go(func() { p.handle(c) })
			continue
		case p.ctx.Err() != nil || errors.Is(err, net.ErrClosed):
			return
		}

		<-p.handshakes // release the slot; after a successful Accept, handle does that
		if descriptors.Exhausted(err) {
			p.clients.evictIdle()
		}
		p.config.Warn(err, "accept failed", "again_in", delay)
		if !syncutil.Sleep(p.ctx, delay) {
			return
		}
		delay = min(2*delay, maxDelay)
	}
}

// handle performs the handshake on an inbound connection, and passes it to the addressed node.
func (p *Port) handle(c net.Conn) {
	var secured *secure.Accepted
	if p.config.Security != nil {
		secured = p.config.Security.Accept(c)
		c = secured
	}

	preface, node, err := p.readPreface(c, secured)
	if err != nil {
		<-p.handshakes // release the slot that acceptLoop took
		p.config.Logger.Debug("connection refused", "remote", c.RemoteAddr(), "err", err)
		_ = c.Close() // no request was accepted on it
		return
	}
	defer node.wg.Done() // readPreface has acquired the Endpoint

	t, err := node.answerPreface(c, secured, preface)
	<-p.handshakes // release the slot that acceptLoop took
	if err == nil {
		node.handle(t, secured, preface)
	}
}

// readPreface reads the dialer's handshake message, and returns the addressed node. The caller must
// then call node.wg.Done. If readPreface fails, it has already sent any refusal that is due.
// secured is nil without TLS.
func (p *Port) readPreface(c net.Conn, secured *secure.Accepted) (preface wire.Preface, node *Endpoint, err error) {
	p.mu.Lock()
	p.awaitingPreface[c] = struct{}{} // so that stop can close it
	p.mu.Unlock()
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.awaitingPreface, c)
	}()

	timeout := p.config.Timeout
	if p.backlogged() {
		timeout /= 8 // other connections are waiting, and a healthy dialer sends its preface immediately
	}
	if err := errors.Join(p.ctx.Err(), c.SetDeadline(time.Now().Add(sched.Extend(timeout)))); err != nil {
		return preface, nil, err
	}

	if secured != nil {
		if err := secured.Handshake(); err != nil {
			p.refuseHandshake(c, err)
			return preface, nil, err
		}
	}

	preface, err = wire.ReadPreface(c)
	var version wire.ErrVersion
	switch {
	case errors.Is(err, wire.ErrTLS):
		p.refuseTLS(c)
	case errors.As(err, &version):
		err = errors.Join(err, p.refuseVersion(c))
	}
	if err != nil {
		return preface, nil, err
	}

	_, group := address.SplitGroup(preface.To)
	node, starting := p.acquireEndpoint(group)
	if node == nil {
		err = p.refuseGroup(c, secured, preface, starting)
	}
	return preface, node, err
}

// refuseGroup refuses a connection to a group that is unknown or still starting. With TLS, it does
// not reveal the reason to dialers without a certificate or a token.
func (p *Port) refuseGroup(c net.Conn, secured *secure.Accepted, preface wire.Preface, starting bool) error {
	_, group := address.SplitGroup(preface.To)
	reply := p.fallback.checkSecurity(c, secured, preface)
	if reply.Refused == wire.Accepted {
		p.recordCall(preface)
	}

	switch {
	case reply.Refused != wire.Accepted: // keep the refusal of checkSecurity
	case starting:
		reply.Refused, reply.Message = wire.RefusedNotReady, "the node starts"
	case group == "":
		reply.Refused, reply.Message =
			wire.RefusedGroup, "only groups are served there; name one, as in HOST:PORT/GROUP"
	default:
		reply.Refused = wire.RefusedGroup
		reply.Message = fmt.Sprintf(
			"no node serves the group %q there: it is unknown, stopped or restarting (see the node's log)", group)
	}
	return errors.Join(fmt.Errorf("%w: %s: %s", errs.ErrPeerRefused, reply.Refused, reply.Message),
		wire.WritePrefaceReply(c, reply))
}

// refuseVersion refuses a dialer with a different protocol version. The rest of its preface cannot
// be parsed.
func (p *Port) refuseVersion(c net.Conn) error {
	reply := wire.PrefaceReply{
		Refused: wire.RefusedVersion,
		Message: fmt.Sprintf("%s speaks protocol version %d", p.config.Address, wire.Version),
	}

	// The addressed group is unknown, so reply with the identity of the node without a group.
	if node, _ := p.acquireEndpoint(""); node != nil {
		defer node.wg.Done()
		self := node.config.Node.Self()
		reply.ClusterID, reply.Identity = self.ClusterID, self.Identity
	}
	return wire.WritePrefaceReply(c, reply)
}

// refuseHandshake handles a connection whose TLS handshake has failed.
func (p *Port) refuseHandshake(c net.Conn, err error) {
	if errors.Is(err, io.EOF) || errors.Is(err, os.ErrDeadlineExceeded) ||
		errors.Is(err, net.ErrClosed) || errors.Is(err, syscall.ECONNRESET) {
		return // for example a load balancer's health check
	}
	p.fallback.warnOnce(c, "handshake", err)
	p.linger(c)
}

// refuseTLS refuses a TLS connection to a port without TLS. The dialer recognizes the reply; see
// secure.ErrPlain.
func (p *Port) refuseTLS(c net.Conn) {
	p.fallback.warnOnce(c, "uses TLS", errors.New("the peer uses TLS, but this node has no TLS configured"))
	if wire.WritePrefaceReply(c, wire.PrefaceReply{Refused: wire.RefusedTLS}) == nil {
		p.linger(c)
	}
}

// linger drains the peer's data before a refused connection is closed. Closing with unread data
// would reset the TCP connection, and the peer could lose the refusal.
func (p *Port) linger(c net.Conn) {
	const maxBytes, maxWait = 64 << 10, time.Second
	if secured, ok := c.(*secure.Accepted); ok {
		c = secured.Conn
	}

	wait := min(maxWait, p.config.Timeout)
	if p.backlogged() {
		wait /= 32 // other connections are waiting for this handshake slot
	}
	if c.SetDeadline(time.Now().Add(wait)) == nil {
		_, _ = io.CopyN(io.Discard, c, maxBytes) // usually stops with io.EOF
	}
}

// maxPendingReplies returns how many handshakes may wait for one node's reply. A node can be slow
// to reply, for example if its disk is hung, and must not use up the handshake slots of the other
// nodes.
func (p *Port) maxPendingReplies() int64 {
	if !p.config.Shared {
		return math.MaxInt64
	}
	return int64(cap(p.handshakes)+1) / 2
}

// backlogged reports whether more than half of the handshake slots are in use.
func (p *Port) backlogged() bool { return len(p.handshakes) > cap(p.handshakes)/2 }
