package rpc

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/problem"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// Pool keeps one request connection to each node. It dials on demand, and redials after a
// connection was lost or closed as idle. It is safe for concurrent use.
type Pool struct {
	dialer *dialer
	kind   wire.Kind
	idle   time.Duration // idle timeout of a connection; 0: never close
	window int           // initial limit of requests in flight per connection

	// For clients only; see idledetector.go.
	knowsOtherNode func() bool  // whether the client knows another node
	abandoned      atomic.Int32 // unresponsive nodes abandoned since the last timely reply

	uses atomic.Uint64 // see Uses

	wg sync.WaitGroup // one watch goroutine per connection

	mu     sync.Mutex
	closed bool
	nodes  map[string]*poolEntry
}

// poolEntry holds the connection to one node. Its lock is held while dialing. If the dial fails,
// callers that were waiting for the lock, or that arrive during the backoff, get the same error.
type poolEntry struct {
	lock   chan struct{} // a mutex whose wait can be canceled; guards conn and closed
	conn   *Conn         // from the latest dial; nil if that failed, or the connection has closed
	closed bool          // Pool.Close has visited this entry, so nothing may be dialed
}

// NewPool returns a Pool for requests to other nodes. idle is the idle timeout of its connections;
// 0 means that they stay open.
func (e *Endpoint) NewPool(idle time.Duration) *Pool {
	return &Pool{dialer: e.dialer, kind: wire.KindRPC, idle: idle, window: MaxRequests, nodes: map[string]*poolEntry{}}
}

// NewCrossClusterPool returns a Pool for requests to nodes that may belong to another cluster. Such
// nodes reject dialers with a different cluster ID, so this Pool sends no cluster ID.
func (e *Endpoint) NewCrossClusterPool() *Pool {
	d := *e.dialer
	d.self = func() HandshakeID { return HandshakeID{Identity: e.config.Node.Self().Identity} }
	d.peers = newPeerTable(func(Event) {}) // the backoff after such a rejection must not apply
	p := e.NewPool(0)
	p.dialer = &d
	return p
}

// ClientConfig configures a client's Pool. Transport, Timeout, ClusterID and KnowsOtherNode are
// required.
type ClientConfig struct {
	Transport      Transport
	Security       *secure.Layer               // nil without TLS; it also has the access token
	Timeout        time.Duration               // for dialing, and for detecting an unresponsive node
	Idle           time.Duration               // idle timeout of a connection; 0: never close
	ClusterID      func() wire.ClusterID       // zero while unknown
	KnowsOtherNode func() bool                 // whether the client knows another node
	Cause          func(context.Context) error // returns why a context is done; default context.Cause
	As             string                      // roles that restrict the client's own role
}

// NewClientPool returns a Pool for the requests of a client.
func NewClientPool(c ClientConfig) *Pool {
	if c.Cause == nil {
		c.Cause = context.Cause
	}
	return &Pool{
		dialer: &dialer{
			transport: c.Transport,
			security:  c.Security,
			timeout:   c.Timeout,
			self:      func() HandshakeID { return HandshakeID{ClusterID: c.ClusterID()} },
			cause:     c.Cause,
			peers:     newPeerTable(func(Event) {}),
			as:        c.As,
		},
		kind:           wire.KindClient,
		idle:           c.Idle,
		window:         initialWindow,
		knowsOtherNode: c.KnowsOtherNode,
		nodes:          map[string]*poolEntry{},
	}
}

// Call sends a request to a node and waits for the reply. It retries once if the connection was
// closed before the request was sent. After ErrUnreachable or ErrPeerRefused, the node has
// definitely not received the request. After wire.ErrConnLost or a context error, it may have. A
// *wire.RemoteError is the error of the node's handler.
func (p *Pool) Call(ctx context.Context, to string, method byte, payload []byte) ([]byte, error) {
	for retried := false; ; retried = true {
		conn, err := p.Conn(ctx, to)
		if err != nil {
			return nil, err
		}
		reply, closed, err := p.CallOn(ctx, conn, to, method, payload)
		if !closed || retried {
			return reply, err
		}
	}
}

// CallOn is like Call, but uses the given connection and does not retry. closed means that the
// connection was closed before the request was sent, for example because it was idle. A retry on a
// new connection may then succeed.
func (p *Pool) CallOn(
	ctx context.Context, conn *Conn, to string, method byte, payload []byte,
) (reply []byte, closed bool, err error) {
	p.uses.Add(1)
	reply, err = conn.Call(ctx, method, payload)
	if !errors.Is(err, wire.ErrNotSent) {
		return reply, false, err
	}
	closed = ctx.Err() == nil && !conn.Usable()
	return nil, closed, errs.Unreachable(to, err)
}

// Uses returns the number of calls started so far, including calls of CountUse. A client compares
// two results to find out whether it was idle in between.
func (p *Pool) Uses() uint64 { return p.uses.Load() }

// CountUse increments Uses, for a use of the Pool that bypasses Call and CallOn.
func (p *Pool) CountUse() { p.uses.Add(1) }

// Conn returns the connection to a node, and dials if necessary. The error is ErrUnreachable or
// ErrPeerRefused.
func (p *Pool) Conn(ctx context.Context, to string) (*Conn, error) {
	entry, err := p.entryOf(to)
	if err != nil {
		return nil, err
	}

	select {
	case entry.lock <- struct{}{}:
		defer func() { <-entry.lock }()
	case <-ctx.Done():
		return nil, errs.Unreachable(to, p.dialer.cause(ctx))
	}

	if entry.closed {
		return nil, poolClosedError(to)
	}
	if entry.conn != nil && entry.conn.Usable() {
		return entry.conn, nil
	}
	if err := p.dialer.peers.backoffError(to); err != nil {
		return nil, err
	}
	return p.redial(ctx, to, entry)
}

// entryOf returns a node's entry, and creates it if needed. It fails if the Pool is closed.
func (p *Pool) entryOf(to string) (*poolEntry, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, poolClosedError(to)
	}
	entry := p.nodes[to]
	if entry == nil {
		entry = &poolEntry{lock: make(chan struct{}, 1)}
		p.nodes[to] = entry
	}
	return entry, nil
}

func poolClosedError(to string) error {
	return errs.Unreachable(to, net.ErrClosed)
}

// HangUp closes the connection to a node, if any. Calls in flight on it fail, and the next call
// redials.
func (p *Pool) HangUp(to string) {
	entry, err := p.entryOf(to)
	if err != nil {
		return // the Pool is closed
	}
	entry.lock <- struct{}{}
	defer func() { <-entry.lock }()
	if entry.conn != nil {
		_ = entry.conn.Close() // the error does not matter
	}
}

// redial replaces an entry's unusable connection, if any, by a new one. The caller holds the entry's
// lock.
func (p *Pool) redial(ctx context.Context, to string, entry *poolEntry) (*Conn, error) {
	if entry.conn != nil {
		_ = entry.conn.Close() // the error does not matter
		entry.conn = nil
	}

	c, err := p.dialer.dial(ctx, to, p.kind)
	if err != nil {
		return nil, err
	}

	// A concurrent Close waits for the lock, and then closes this connection too.
	conn := NewConn(c, p.window, p.dialer.cause)
	entry.conn = conn
	p.wg.Go(func() {
		p.watch(to, conn)
		entry.drop(conn)
	})
	return conn, nil
}

// drop frees a connection that has failed or was closed. The node may never be dialed again.
func (e *poolEntry) drop(conn *Conn) {
	_ = conn.Close() // waits for its goroutines
	e.lock <- struct{}{}
	defer func() { <-e.lock }()
	if e.conn == conn {
		e.conn = nil
	}
}

// watch closes conn when the peer becomes unresponsive, so that callers can try another node, or
// when conn is idle. It does not limit how long a request takes.
func (p *Pool) watch(to string, conn *Conn) {
	interval := p.dialer.timeout
	isAlive := func() bool { return p.ping(to, conn) }
	if p.kind == wire.KindClient {
		interval = p.dialer.timeout / checksPerTimeout
		isAlive = p.newIdleDetector(conn).keepWaiting
	}

	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	var idleCheck <-chan time.Time
	if p.idle > 0 {
		idleCheck = time.After(p.idle)
	}

	for {
		select {
		case <-ticker.C:
			if !isAlive() {
				conn.CloseWithCause(ErrUnresponsive) // fails the calls in flight
				return
			}
		case <-idleCheck:
			left, retired := conn.retire(p.idle)
			if retired {
				_ = conn.Close()
				return
			}
			idleCheck = time.After(left)
		case <-conn.Done():
			return
		}
	}
}

// ErrUnresponsive means that a node has not replied within the timeout.
var ErrUnresponsive = withCause(problem.Unreachable, "timeout",
	"the node is unresponsive: it may be frozen, overloaded or partitioned")

// ping reports whether the peer replies to a ping, or sends anything else. On a slow link, the
// reply may be queued behind a large value. ping also returns true if this process was itself
// delayed.
func (p *Pool) ping(to string, conn *Conn) bool {
	limit := sched.Extend(p.dialer.timeout)
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()

	sent := time.Now()
	receivedBefore := conn.Received()
	if err := conn.Ping(ctx); err != nil && !Answered(err) {
		// If this process was itself delayed, the reply may have arrived without being read yet.
		selfDelayed := time.Since(sent) > limit*5/4
		return conn.Err() == nil && (selfDelayed || conn.Received() > receivedBefore)
	}

	p.dialer.peers.pinged(to, time.Since(sent))
	return true
}

// Close closes all connections and waits for their goroutines.
func (p *Pool) Close() {
	p.mu.Lock()
	p.closed = true
	nodes := p.nodes
	p.nodes = nil
	p.mu.Unlock()

	for _, entry := range nodes {
		entry.lock <- struct{}{} // waits for a dial in progress, at most until its timeout
		if entry.conn != nil {
			_ = entry.conn.Close() // the error does not matter
		}
		entry.closed = true
		<-entry.lock
	}

	p.wg.Wait()
}
