package rpc

import (
	"errors"
	"io"
	"net"

	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// trackedConn is a connection that is registered with an Endpoint. Closing the Endpoint closes it.
type trackedConn struct {
	net.Conn
	endpoint *Endpoint

	peer peerInfo // zero for a client, and until the peer is known; guarded by Endpoint.mu
}

// peerInfo describes the node at the other end of a connection, and the kind of connection.
type peerInfo struct {
	address string
	id      HandshakeID
	kind    wire.Kind
	inbound bool
}

// dialerOf describes the node that has opened an inbound connection, from its handshake message.
func dialerOf(p wire.Preface) peerInfo {
	return peerInfo{
		address: p.From,
		id:      HandshakeID{ClusterID: p.ClusterID, Identity: p.Identity},
		kind:    p.Kind,
		inbound: true,
	}
}

// isStalePeer reports whether p is a Raft, snapshot or repair connection with a process that is no
// longer the member at its address; see Node.Replaced.
func (e *Endpoint) isStalePeer(p peerInfo) bool {
	return carriesRaftData(p.kind) && e.config.Node.Replaced(p.address, p.id)
}

// track registers a connection, or closes it if the Endpoint is closed. An inbound connection is
// registered before its peer is known.
func (e *Endpoint) track(c net.Conn, peer peerInfo) (*trackedConn, error) {
	t := &trackedConn{Conn: c, endpoint: e}

	e.mu.Lock()
	if e.ctx.Err() != nil {
		e.mu.Unlock()
		return nil, errors.Join(net.ErrClosed, c.Close())
	}
	e.conns[t] = struct{}{}
	e.mu.Unlock()

	e.setPeer(t, peer)
	return t, nil
}

// setPeer records the peer of a connection, and counts the connection in the peer table.
func (e *Endpoint) setPeer(t *trackedConn, peer peerInfo) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if _, open := e.conns[t]; open && peer.address != "" {
		t.peer = peer
		e.peers.opened(peer.address)
	}
}

// Read also returns io.EOF if this side closed the connection, because raft would log any other
// error.
func (t *trackedConn) Read(b []byte) (int, error) {
	n, err := t.Conn.Read(b)
	if errors.Is(err, net.ErrClosed) {
		err = io.EOF
	}
	return n, err
}

// Close closes the connection and unregisters it.
func (t *trackedConn) Close() error {
	e := t.endpoint
	e.mu.Lock()
	if _, open := e.conns[t]; open {
		delete(e.conns, t)
		if t.peer.address != "" {
			e.peers.closed(t.peer.address)
		}
		if t.peer.isInboundRaft() && !e.hasRaftConnFrom(t.peer.address) {
			e.config.Observe(Event{Kind: HungUp, Peer: t.peer.address})
		}
	}
	e.mu.Unlock()

	e.port.clients.remove(t)
	return t.Conn.Close()
}

func (p peerInfo) isInboundRaft() bool { return p.inbound && p.kind == wire.KindRaft }

// hasRaftConnFrom reports whether a Raft connection from an address is open. It ignores the peer's ID,
// which changes when a new cluster gets its own. The caller holds mu.
func (e *Endpoint) hasRaftConnFrom(address string) bool {
	for t := range e.conns {
		if t.peer.isInboundRaft() && t.peer.address == address {
			return true
		}
	}
	return false
}

// hangUp closes only the underlying connection. The owner then gets an error and calls Close.
// Closing can block, for example with TLS, so the caller must not hold a lock. t may be nil.
func (t *trackedConn) hangUp() {
	if t != nil {
		_ = t.Conn.Close()
	}
}
