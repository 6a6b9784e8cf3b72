package web

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"time"

	"github.com/skiffdb/skiff"
)

// Func returns a handler that calls fn with a deadline in the request's context. fn must pass that
// context to its calls, for example with [skiff.DB.WithContext]. Without a deadline, a call waits
// for as long as the cluster has no quorum. Allow about five seconds for an election; a timeout of
// 0 means 10 s. The server's WriteTimeout must be 0 or longer than that, or the client gets no
// response. Do not use [http.TimeoutHandler] instead: it responds with 503 while a write may still
// be applied. The timeout includes the time that fn spends reading the request's body. But it
// interrupts neither that read nor a write of the response: only the server's ReadTimeout and
// WriteTimeout do.
//
// If fn returns an error, the handler responds with its [Status], and with a JSON body like that of
// [Handler]: the kind, and a token if the outcome is unknown. The error's text can have keys,
// addresses and the program's secrets, so the client gets only the text of the status. An error of
// your own has the status 500. For any other status, such as 400 for invalid input, write the
// response in fn and return nil.
//
// If fn fails after it has begun its response, the handler panics with [http.ErrAbortHandler], so
// that the client does not take the response for complete. Middleware must pass that panic on. An
// HTTP/1.0 client notices the failure only by a TCP reset, which a Unix socket or a wrapped
// connection cannot send. For nginx, set "proxy_http_version 1.1" then.
//
// The error goes to the server's ErrorLog, or else to package log, unless the response is a 404.
// The handler logs each kind of error at most once in 10 s. Its first request after that time logs
// how many errors were omitted. So create the handler once, and not for each request. It is safe
// for concurrent use if fn is.
func Func(timeout time.Duration, fn func(http.ResponseWriter, *http.Request) error) http.Handler {
	return &funcHandler{timeout: cmp.Or(timeout, defaultTimeout), fn: fn}
}

// funcHandler is the handler of Func.
type funcHandler struct {
	timeout time.Duration
	fn      func(http.ResponseWriter, *http.Request) error
	log     errorLog
}

// ServeHTTP implements [http.Handler].
func (h *funcHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), h.timeout)
	defer cancel()
	awaitStart(w, r, h.timeout)

	outerEncoding := w.Header()["Content-Encoding"] // of middleware that compresses all responses
	response := &trackingWriter{ResponseWriter: w}
	request := r.WithContext(ctx)
	defer removeUploads(request, r)

	err := checkServices(r)
	if err == nil {
		err = h.fn(response.forProtocolOf(r), request)
	}
	h.log.reportOmitted(ctx)
	if err == nil {
		return
	}

	status := Status(err)
	if status != http.StatusNotFound || response.begun {
		h.log.add(r, loggedKind(status, err), err)
	}
	if response.begun {
		if !r.ProtoAtLeast(1, 1) { // without chunks, an orderly close marks the end of the response
			resetConnection(w)
		}
		panic(http.ErrAbortHandler)
	}

	resetBodyHeaders(w.Header(), outerEncoding)
	writeErrorResponse(w, status, errorResponse{
		Error: http.StatusText(status),
		Kind:  publicKind(status, err),
		Token: tokenOf(err),
	})
}

// removeUploads removes the temporary files of a multipart form that was parsed in a copy of a
// request. net/http removes only those of the original.
func removeUploads(copied, original *http.Request) {
	if form := copied.MultipartForm; form != nil && form != original.MultipartForm {
		_ = form.RemoveAll() // as in net/http
	}
}

// resetConnection closes the connection of an HTTP/1 response, with a TCP reset if it can.
func resetConnection(w http.ResponseWriter) {
	// Hijack flushes the header. Where the reset does not arrive, as over a Unix socket, that header
	// would pass for a complete, empty response. An expired deadline makes the flush fail.
	control := http.NewResponseController(w)
	if control.SetWriteDeadline(time.Now().Add(-time.Second)) != nil {
		return
	}
	conn, _, err := control.Hijack()
	if err != nil {
		return
	}

	if secure, ok := conn.(*tls.Conn); ok {
		conn = secure.NetConn()
	}
	if tcp, ok := conn.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0) // can only fail if the connection is closed
	}
	_ = conn.Close() // the response has failed anyway
}

// publicKind returns the kind in an error response of Func. It is the kind that Handler reports,
// although Handler has other statuses in three cases.
func publicKind(status int, err error) string {
	switch {
	case status == http.StatusConflict && errors.Is(err, skiff.ErrConflict):
		return "conflict"
	case status == http.StatusGone:
		return "compacted"
	case status == http.StatusGatewayTimeout && errors.Is(err, skiff.ErrSessionExpired):
		return "outcome_expired"
	}
	return kindOf(status, err)
}

// loggedKind returns the kind under which an error is rate-limited. It splits the errors of 500 and
// 503, so that impatient clients hide neither a bug, nor an outage, nor a corrupt replica.
func loggedKind(status int, err error) string {
	isSplit := status == http.StatusInternalServerError || status == http.StatusServiceUnavailable
	switch {
	case errors.Is(err, skiff.ErrCorrupt):
		return "corrupt"
	case isSplit && errors.Is(err, context.Canceled):
		return "canceled"
	}
	return publicKind(status, err)
}

// resetBodyHeaders removes the headers with which a function that failed may have described its own
// body, and keeps caches from storing the error. encoding is the Content-Encoding to restore.
func resetBodyHeaders(header http.Header, encoding []string) {
	names := []string{"Content-Length", "Content-Encoding", "Content-Disposition", "ETag", "Last-Modified"}
	for _, name := range names {
		header.Del(name)
	}

	if encoding != nil {
		header["Content-Encoding"] = encoding
	}
	header.Set("Cache-Control", "no-store")
}

// trackingWriter records whether a response has begun. [http.ResponseController] reaches the other
// features of the underlying writer through Unwrap.
type trackingWriter struct {
	http.ResponseWriter
	begun bool
}

func (w *trackingWriter) WriteHeader(status int) {
	// Another status follows a 1xx, except for 101.
	w.begun = w.begun || status >= http.StatusOK || status == http.StatusSwitchingProtocols
	w.ResponseWriter.WriteHeader(status)
}

func (w *trackingWriter) Write(p []byte) (int, error) {
	w.begun = true
	return w.ResponseWriter.Write(p)
}

func (w *trackingWriter) FlushError() error {
	w.begun = true
	return http.NewResponseController(w.ResponseWriter).Flush()
}

func (w *trackingWriter) Flush() { _ = w.FlushError() } // for code that asserts http.Flusher

func (w *trackingWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// forProtocolOf returns w as an [http.Hijacker] for HTTP/1 only, as net/http does. Code asserts that
// interface to upgrade a connection, as gorilla/websocket v1.5.3 does, or to choose a fallback.
func (w *trackingWriter) forProtocolOf(r *http.Request) http.ResponseWriter {
	if r.ProtoMajor == 1 {
		return trackingHijacker{w}
	}
	return w
}

// trackingHijacker is a trackingWriter whose connection can be hijacked.
type trackingHijacker struct{ *trackingWriter }

func (w trackingHijacker) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, buffers, err := http.NewResponseController(w.ResponseWriter).Hijack()
	w.begun = w.begun || err == nil
	return conn, buffers, err
}
