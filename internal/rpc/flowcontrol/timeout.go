package flowcontrol

import (
	"net"
	"time"

	"github.com/skiffdb/skiff/internal/base/sched"
)

// WithTimeout returns c with a timeout for each read and each write, which overrides other
// deadlines.
func WithTimeout(c net.Conn, timeout time.Duration) net.Conn { return timeoutConn{c, timeout} }

type timeoutConn struct {
	net.Conn
	timeout time.Duration
}

func (c timeoutConn) Read(b []byte) (int, error) {
	if err := c.SetReadDeadline(time.Now().Add(sched.Extend(c.timeout))); err != nil {
		return 0, err
	}
	return c.Conn.Read(b)
}

func (c timeoutConn) Write(b []byte) (int, error) {
	if err := c.SetWriteDeadline(time.Now().Add(sched.Extend(c.timeout))); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}
