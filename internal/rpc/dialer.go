package rpc

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// dialer opens connections to nodes, on behalf of a node or a client. It is safe for concurrent
// use.
type dialer struct {
	transport Transport
	security  *secure.Layer // nil without TLS
	timeout   time.Duration
	self      func() HandshakeID
	cause     func(context.Context) error
	peers     *peerTable
	endpoint  *Endpoint // nil for a client
	from      string    // the local address, for a node that has no Endpoint yet
	as        string    // the roles that restrict a client; see wire.Preface
}

// StartingNode dials on behalf of a member that has no [Endpoint] yet.
type StartingNode struct {
	Address   string
	Self      HandshakeID
	Transport Transport
	Security  *secure.Layer // nil without TLS
	Timeout   time.Duration
}

// Dial connects to another member. The error is ErrUnreachable or ErrPeerRefused.
func (s StartingNode) Dial(ctx context.Context, to string, kind wire.Kind) (net.Conn, error) {
	d := dialer{
		transport: s.Transport,
		security:  s.Security,
		timeout:   s.Timeout,
		cause:     errs.ContextError,
		from:      s.Address,
		self:      func() HandshakeID { return s.Self },
	}
	c, _, err := d.open(ctx, to, kind)
	return c, err
}

// dial connects and performs the handshake. It updates the peer's dial backoff, and registers a
// node's connection with its Endpoint. The error is ErrUnreachable or ErrPeerRefused.
func (d *dialer) dial(ctx context.Context, to string, kind wire.Kind) (net.Conn, error) {
	if ctx.Err() != nil {
		return nil, errs.Unreachable(to, d.cause(ctx))
	}

	d.peers.dialling(to)
	c, remote, err := d.open(ctx, to, kind)
	switch {
	case err != nil && carriesRaftData(kind) && errors.Is(err, errs.ErrPeerRefused):
		return nil, err // the node is reachable, and may accept other connections
	case err != nil && ctx.Err() == nil:
		d.peers.failed(to, err)
		return nil, err
	case err != nil:
		return nil, err // the caller canceled; the node may be fine
	case d.endpoint == nil: // a client, which does not track its connections
		d.peers.reset(to)
		return c, nil
	}

	peer := peerInfo{address: to, id: remote, kind: kind}
	t, err := d.endpoint.track(c, peer)
	if err != nil {
		return nil, errs.Unreachable(to, err)
	}
	if d.endpoint.isStalePeer(peer) { // replaced since the handshake
		_ = t.Close()
		return nil, fmt.Errorf("%w: %s: the peer was just replaced by a newer process", errs.ErrPeerRefused, to)
	}
	return t, nil
}

// open connects, performs the handshake, and also returns the peer's identity.
func (d *dialer) open(ctx context.Context, to string, kind wire.Kind) (net.Conn, HandshakeID, error) {
	ctx, cancel := sched.WithTimeout(ctx, d.timeout)
	defer cancel()
	c, err := d.connectSecurely(ctx, to, kind)
	if err != nil {
		return nil, HandshakeID{}, err
	}

	remote, err := d.sendPreface(ctx, c, to, kind)
	if err != nil {
		_ = c.Close() // the handshake error is more useful
		return nil, remote, err
	}

	if kind == wire.KindRPC {
		limitSendBuffer(c)
	}
	return c, remote, nil
}

// requestBuffer is the kernel send buffer size, in bytes, for node-to-node request connections.
// With the default size, several MiB of a large write could queue up on a slow link, and delay the
// replies to the leader's heartbeats. 256 KiB drain in 80 ms at 25 Mbit/s, and allow 20 Mbit/s at a
// round-trip time of 100 ms.
const requestBuffer = 256 << 10

// limitSendBuffer sets the send buffer of c to requestBuffer. It does nothing if the Transport's
// connections have no such setting.
func limitSendBuffer(c net.Conn) {
	for {
		switch layer := c.(type) {
		case interface{ SetWriteBuffer(bytes int) error }:
			_ = layer.SetWriteBuffer(requestBuffer) // best effort: only affects latency
			return
		case interface{ NetConn() net.Conn }: // for example *tls.Conn
			c = layer.NetConn()
		default:
			return
		}
	}
}

// connect calls Transport.Dial, which is application code and may hang. Once ctx is done, connect
// waits another quarter of the timeout for the call, and then abandons it.
func (d *dialer) connect(ctx context.Context, to string) (net.Conn, error) {
	listenerAddr, _ := address.SplitGroup(to) // the Transport does not know groups
	addr, err := address.Parse(listenerAddr)
	if err != nil {
		return nil, err
	}

	type result struct {
		conn net.Conn
		err  error
	}
	dialled := make(chan result, 1)
	go func() {
		c, err := d.transport.Dial(ctx, addr)
		dialled <- result{c, err}
	}()

	select {
	case r := <-dialled:
		if r.err != nil && ctx.Err() == nil {
			r.err = notConnected{r.err}
		}
		return r.conn, r.err
	case <-ctx.Done():
	}

	select {
	case r := <-dialled:
		return r.conn, r.err
	case <-time.After(sched.Extend(d.timeout / 4)):
		go func() {
			if r := <-dialled; r.err == nil {
				_ = r.conn.Close() // too late
			}
		}()
		return nil, d.cause(ctx)
	}
}
