package daemon

import (
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skiffdb/skiff/internal/addon/httputil"
)

// httpConns limits the connections of an HTTP server, so that they do not use up the file
// descriptors that the node needs. It also limits concurrent requests, since one HTTP/2 connection
// can carry many.
//
// At the limit, a new connection evicts the connection that has been idle longest, whose client
// reconnects for its next request. If no connection is idle, the new connection is closed.
type httpConns struct {
	max     int
	origins []string     // CORS origins that may read why a request is refused
	running atomic.Int64 // requests in progress

	mu    sync.Mutex
	conns map[net.Conn]time.Time // when each became idle; zero while it is busy
}

func newHTTPConns(max int, origins ...string) *httpConns {
	return &httpConns{max: max, origins: origins, conns: map[net.Conn]time.Time{}}
}

// limitRequests wraps handler so that it refuses requests while max requests are running. Probes
// are exempt, because a supervisor would otherwise restart a node that is merely busy.
func (h *httpConns) limitRequests(handler http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		running := h.running.Add(1) // refused requests count too, while they run
		defer h.running.Add(-1)
		isProbe := Probes[r.URL.Path] != nil
		switch {
		case running <= int64(h.max), isProbe:
			handler.ServeHTTP(w, r)
		case r.Method == http.MethodOptions: // CORS preflight: lets the page read the refusal
			httputil.AllowOrigin(w, r, h.origins)
			w.WriteHeader(http.StatusNoContent)
		case r.URL.Path == "/watch":
			panic(http.ErrAbortHandler) // an EventSource reconnects after a dropped connection, not after an error status
		default:
			httputil.AllowOrigin(w, r, h.origins)
			w.Header().Set("Content-Type", "application/json")
			w.Header().Set("Retry-After", "1")
			w.WriteHeader(http.StatusServiceUnavailable)
			fmt.Fprintln(w, `{"error":"too many requests at a time: try again, here or at another node","kind":"unavailable"}`)
		}
	})
}

// onStateChange is the http.Server.ConnState hook. It tracks which connections are idle, and
// enforces the limit when a connection arrives.
func (h *httpConns) onStateChange(c net.Conn, state http.ConnState) {
	h.mu.Lock()
	defer h.mu.Unlock()
	_, known := h.conns[c]
	switch {
	case state == http.StateNew:
		if len(h.conns) >= h.max && !h.closeIdle() {
			closeRaw(c)
			return
		}
		h.conns[c] = time.Now() // idle until its first request
	case !known: // already closed by httpConns
	case state == http.StateActive:
		h.conns[c] = time.Time{} // busy
	case state == http.StateIdle:
		h.conns[c] = time.Now()
	default: // closed or hijacked
		delete(h.conns, c)
	}
}

// closeIdle closes the connection that has been idle longest. It returns false if no connection is
// idle. The caller must hold h.mu.
func (h *httpConns) closeIdle() bool {
	var idlest net.Conn
	for c, since := range h.conns {
		if !since.IsZero() && (idlest == nil || since.Before(h.conns[idlest])) {
			idlest = c
		}
	}
	if idlest == nil {
		return false
	}
	delete(h.conns, idlest)
	closeRaw(idlest)
	return true
}

// closeRaw closes the network connection underlying c. It bypasses the TLS shutdown, which can
// block on the peer.
func closeRaw(c net.Conn) {
	if secured, ok := c.(*tls.Conn); ok {
		c = secured.NetConn()
	}
	_ = c.Close() // the server notices, and cleans up the connection
}
