package web

import (
	"net/http"
	"sync"
	"time"
)

// HTTP2Config returns the settings for [http.Server.HTTP2] that a [Handler] needs. Each call
// returns a new value.
//
// A connection carries up to 64 requests. Its flow-control window is the sum of theirs, 64 KiB
// each, so an upload that waits for memory does not stall the others. A connection whose client
// reads nothing for 30 s is closed.
func HTTP2Config() *http.HTTP2Config {
	// net/http documents connection windows below 4 MiB. A stream's window must not be below the
	// protocol's initial one, which clients use until they have received the settings.
	const streams = 64
	const window = 1<<16 - 1 // bytes per stream
	return &http.HTTP2Config{
		MaxConcurrentStreams:          streams,
		MaxReceiveBufferPerStream:     window,
		MaxReceiveBufferPerConnection: streams * window,
		WriteByteTimeout:              ioTimeout,
	}
}

// sharesWindow reports whether unread bodies can fill the flow-control window of the request's
// connection, as with the defaults of net/http.
func sharesWindow(r *http.Request) bool {
	if r.ProtoMajor != 2 {
		return false
	}

	server, _ := r.Context().Value(http.ServerContextKey).(*http.Server)
	if server == nil || server.HTTP2 == nil {
		return true
	}
	c := server.HTTP2
	return c.MaxConcurrentStreams <= 0 || c.MaxReceiveBufferPerStream <= 0 ||
		c.MaxReceiveBufferPerConnection/c.MaxConcurrentStreams < c.MaxReceiveBufferPerStream
}

// maxStall is how long a body may wait for memory while it stalls others on its connection.
const maxStall = time.Second

// sharedWindows counts the bodies that are being received on each connection for which
// [sharesWindow] is true. The zero value is ready to use.
type sharedWindows struct {
	mu     sync.Mutex
	bodies map[string]int // by remote address
}

// add adds n to the count of a connection, and returns the new count.
func (s *sharedWindows) add(conn string, n int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.bodies == nil {
		s.bodies = map[string]int{}
	}

	s.bodies[conn] += n
	if s.bodies[conn] == 0 {
		delete(s.bodies, conn)
	}
	return s.bodies[conn]
}
