package rpc

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"time"
)

// Between nodes, the dialer closes a connection when it is idle. The listener closes it only after
// twice that idle time (Config.IdleTimeout), when the dialer must be gone. If the listener closed
// the connection first, the next request would be lost.

// idleClosingConn is an outbound Raft connection. raft keeps unused connections in a pool
// indefinitely. idleClosingConn closes the underlying connection when it is idle, and redials for
// the next request.
//
// This relies on raft's behavior. raft calls SetDeadline when, and only when, it starts a request
// on a pooled connection. It reads the reply right after it writes the request. So a connection
// without recent reads or writes is not in use, and no request is ever interrupted. raft never
// returns a pipeline's connection to the pool, so the pipeline's owner must send something more
// often than the idle timeout.
type idleClosingConn struct {
	dial func() (net.Conn, error)
	idle time.Duration

	mu         sync.Mutex
	conn       net.Conn // closed while idleClosed is set
	idleClosed bool
	closed     bool
	users      int       // calls of Read and Write in progress
	lastUsed   time.Time // when the last call started or returned
	timer      *time.Timer
}

// DialIdleClosing opens a Raft connection with dial. The connection closes itself after the
// duration idle without traffic, and redials when raft starts the next request.
func DialIdleClosing(idle time.Duration, dial func() (net.Conn, error)) (net.Conn, error) {
	c, err := dial()
	if err != nil {
		return nil, err
	}
	r := &idleClosingConn{dial: dial, idle: idle, conn: c, lastUsed: time.Now()}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.timer = time.AfterFunc(idle, r.closeIfIdle)
	return r, nil
}

// closeIfIdle closes the connection if it is idle, and otherwise schedules another check.
func (r *idleClosingConn) closeIfIdle() {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch left := r.idle - time.Since(r.lastUsed); {
	case r.closed: // stop checking
	case r.users > 0:
		r.timer.Reset(r.idle)
	case left > 0:
		r.timer.Reset(left)
	default:
		r.idleClosed = true
		_ = r.conn.Close() // it was not in use
	}
}

// SetDeadline implements net.Conn. raft calls it at the start of a request, so it redials if
// needed.
func (r *idleClosingConn) SetDeadline(t time.Time) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.idleClosed && !r.closed {
		c, err := r.dial()
		if err != nil {
			return err // subsequent reads and writes fail too
		}
		r.conn = c
		r.idleClosed = false
		r.timer.Reset(r.idle)
	}
	r.lastUsed = time.Now()
	return r.conn.SetDeadline(t)
}

// SetReadDeadline implements net.Conn.
func (r *idleClosingConn) SetReadDeadline(t time.Time) error { return r.current().SetReadDeadline(t) }

// SetWriteDeadline implements net.Conn.
func (r *idleClosingConn) SetWriteDeadline(t time.Time) error { return r.current().SetWriteDeadline(t) }

// current returns the underlying connection, which each redial replaces.
func (r *idleClosingConn) current() net.Conn {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.conn
}

// addUsers adds delta to the number of reads and writes in progress, and returns the current
// connection.
func (r *idleClosingConn) addUsers(delta int) net.Conn {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.users += delta
	r.lastUsed = time.Now()
	return r.conn
}

// Read implements net.Conn.
func (r *idleClosingConn) Read(b []byte) (int, error) {
	defer r.addUsers(-1)
	return r.addUsers(1).Read(b)
}

// Write implements net.Conn.
func (r *idleClosingConn) Write(b []byte) (int, error) {
	defer r.addUsers(-1)
	return r.addUsers(1).Write(b)
}

// LocalAddr implements net.Conn.
func (r *idleClosingConn) LocalAddr() net.Addr { return r.current().LocalAddr() }

// RemoteAddr implements net.Conn.
func (r *idleClosingConn) RemoteAddr() net.Addr { return r.current().RemoteAddr() }

// Close implements net.Conn.
func (r *idleClosingConn) Close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
	r.timer.Stop()
	return r.conn.Close()
}

// readTimeoutConn is a connection that fails if it receives nothing for limit. Read then returns
// io.EOF, as if the peer had closed the connection.
type readTimeoutConn struct {
	net.Conn
	limit time.Duration
}

// Read implements net.Conn.
func (c readTimeoutConn) Read(b []byte) (int, error) {
	if err := c.SetReadDeadline(time.Now().Add(c.limit)); err != nil {
		return 0, err
	}
	n, err := c.Conn.Read(b)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = io.EOF
	}
	return n, err
}
