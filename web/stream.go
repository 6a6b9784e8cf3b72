package web

import (
	"errors"
	"net/http"
	"sync"
	"time"
)

// ioTimeout is how long a client may take for a part of an answer, or of a body.
const ioTimeout = 30 * time.Second

// stream is an answer that is written in parts, so that a client which takes none does not hold it for long. It has a write deadline only
// while a part is written: over HTTP/2, a deadline ends a stream also while nothing is. The caller of newStream calls end.
type stream struct {
	w       http.ResponseWriter
	control *http.ResponseController

	mu      sync.Mutex // guards writing, and what follows
	started bool
	closed  bool
	err     error // of the first piece that was not sent
}

func newStream(w http.ResponseWriter, contentType string) *stream {
	w.Header().Set("Content-Type", contentType)
	s := &stream{w: w, control: http.NewResponseController(w)}
	_ = s.control.SetWriteDeadline(time.Time{}) // some writers have none
	return s
}

// pieceSize is how much a client has to take within [ioTimeout].
const pieceSize = 64 << 10

// write sends a part. The error means that the client is gone, or has not taken this part or an earlier one.
func (s *stream) write(part []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return http.ErrHandlerTimeout
	}
	for len(part) > pieceSize {
		s.send(part[:pieceSize])
		part = part[pieceSize:]
	}
	s.send(part)
	return s.err
}

// spill is write for a [records.Encoder]. The next write returns the error.
func (s *stream) spill(part []byte) []byte {
	_ = s.write(part)
	return part[:0]
}

func (s *stream) send(piece []byte) {
	if s.err != nil {
		return
	}
	s.started = true
	// Writers around that of the server may have neither deadlines nor Flush.
	err := s.control.SetWriteDeadline(time.Now().Add(ioTimeout))
	if err == nil || errors.Is(err, http.ErrNotSupported) {
		_, err = s.w.Write(piece)
	}
	if err == nil {
		err = s.control.Flush()
	}
	_ = s.control.SetWriteDeadline(time.Time{})
	if !errors.Is(err, http.ErrNotSupported) {
		s.err = err
	}
}

// begin sends a comment unless something was sent.
func (s *stream) begin(comment string) {
	if !s.mu.TryLock() {
		return // something is being sent
	}
	defer s.mu.Unlock()
	if !s.started && !s.closed {
		s.send([]byte(comment))
	}
}

// close makes further writes fail, and reports whether there was one. Nobody may write after the handler has returned.
func (s *stream) close() (begun bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	_ = s.control.SetWriteDeadline(time.Now().Add(ioTimeout)) // for what the server still writes
	return s.started
}

// canFlush reports whether what is written reaches the client at once. A [http.ResponseController] tells that only after it has sent the
// status.
func canFlush(w http.ResponseWriter) bool {
	for {
		switch inner := w.(type) {
		case http.Flusher, interface{ FlushError() error }:
			return true
		case interface{ Unwrap() http.ResponseWriter }:
			w = inner.Unwrap()
		default:
			return false
		}
	}
}

// fail returns the error, or aborts the connection if a part was sent: otherwise the client would take what it has for everything.
func (s *stream) fail(err error) error {
	if s.close() {
		panic(http.ErrAbortHandler)
	}
	return err
}
