package web

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/skiffdb/skiff"
)

// Func returns a handler that calls fn with a deadline in the request's context. fn must pass that
// context to its calls, for example with [skiff.DB.WithContext]. Without a deadline, a call waits
// for as long as the cluster has no quorum. Allow about five seconds for an election; a timeout of
// 0 means 10 s. The server's WriteTimeout must be 0 or longer than that, or the client gets no
// response. Do not use [http.TimeoutHandler] instead: it responds with 503 while a write may still
// be applied. The timeout includes the time that fn spends reading the request's body.
//
// If fn returns an error, the handler responds with its [Status], and with a JSON body like that of
// [Handler]: the kind, and a token if the outcome is unknown. The error's text can have keys,
// addresses and the program's secrets, so the client gets only the text of the status. An error of
// your own has the status 500. For any other status, such as 400 for invalid input, write the
// response in fn and return nil.
//
// If fn fails after it has begun its response, the handler panics with [http.ErrAbortHandler], so
// that the client does not take the response for complete. Middleware must pass that panic on.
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
	awaitStart(ctx, h.timeout)

	outerEncoding := w.Header()["Content-Encoding"] // of middleware that compresses all responses
	response := &trackingWriter{ResponseWriter: w}
	err := h.fn(response, r.WithContext(ctx))
	h.log.reportOmitted(ctx)
	if err == nil {
		return
	}

	status := Status(err)
	if status != http.StatusNotFound || response.begun {
		h.log.add(r, loggedKind(status, err), err)
	}
	if response.begun {
		panic(http.ErrAbortHandler)
	}

	resetBodyHeaders(w.Header(), outerEncoding)
	writeErrorResponse(w, status, errorResponse{
		Error: http.StatusText(status),
		Kind:  publicKind(status, err),
		Token: tokenOf(err),
	})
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
	w.begun = w.begun || status >= http.StatusOK // another status follows a 1xx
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
