package ws

import (
	"io"
	"net"
	"sync"
	"time"
)

// writeTimeout limits how long a peer that has stopped reading can hold a connection. Skiff's own
// timeouts cannot do that: a relay that is blocked in a write does not see the other side close.
const writeTimeout = time.Minute

// relay copies between a and b until one of them is closed, and then closes the other.
func relay(a, b net.Conn) {
	var back sync.WaitGroup
	back.Go(func() { forward(a, b) })
	forward(b, a)
	back.Wait()
}

// forward copies in one direction. It reports a failure by closing to, so that Skiff reconnects.
func forward(to net.Conn, from io.Reader) {
	_, _ = io.Copy(timeoutWriter{conn: to}, from)
	_ = to.Close()
}

type timeoutWriter struct{ conn net.Conn }

func (w timeoutWriter) Write(b []byte) (int, error) {
	if err := w.conn.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
		return 0, err
	}
	return w.conn.Write(b)
}
