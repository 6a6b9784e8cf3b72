package web

import (
	"errors"
	"net/http"
	"sync"
	"time"
)

// ioTimeout is how long a client may take to receive one piece of a response, or to send one part
// of a body.
const ioTimeout = 30 * time.Second

// stream writes a response in pieces, each with a write deadline, so that a client that stops
// reading is disconnected. The deadline is cleared between pieces, because over HTTP/2 it would
// also reset an idle stream. The caller of newStream must call close.
type stream struct {
	w       http.ResponseWriter
	control *http.ResponseController

	mu      sync.Mutex // serializes writes, and guards the fields below
	started bool
	closed  bool
	err     error // the first write error
}

func newStream(w http.ResponseWriter, contentType string) *stream {
	w.Header().Set("Content-Type", contentType)
	s := &stream{w: w, control: http.NewResponseController(w)}
	_ = s.control.SetWriteDeadline(time.Time{}) // not all writers support deadlines
	return s
}

// pieceSize is the number of bytes that a client must receive within [ioTimeout].
const pieceSize = 64 << 10

// write sends part. An error means that the client has disconnected, or has timed out on this part
// or an earlier one.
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

// spill is the callback of a [records.Encoder] for a full buffer. It sends part, and returns the
// emptied buffer. The next write returns any error.
func (s *stream) spill(part []byte) []byte {
	_ = s.write(part)
	return part[:0]
}

// send writes and flushes one piece within ioTimeout, and records any error in s.err. The caller
// holds mu.
func (s *stream) send(piece []byte) {
	if s.err != nil {
		return
	}
	s.started = true

	// A ResponseWriter wrapped by middleware may support neither deadlines nor Flush.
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

// sendIfNotStarted sends an SSE comment if nothing has been sent yet.
func (s *stream) sendIfNotStarted(comment string) {
	if !s.mu.TryLock() {
		return // a write is in progress
	}
	defer s.mu.Unlock()
	if !s.started && !s.closed {
		s.send([]byte(comment))
	}
}

// close makes further writes fail, and reports whether anything was sent. net/http forbids writes
// after the handler has returned.
func (s *stream) close() (started bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	_ = s.control.SetWriteDeadline(time.Now().Add(ioTimeout)) // for the server's final writes
	return s.started
}

// canFlush reports whether w supports Flush. With a [http.ResponseController], finding that out
// would already send the status.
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

// fail returns err if nothing has been sent. Otherwise it aborts the response, so that the client
// does not mistake a truncated body for a complete one.
func (s *stream) fail(err error) error {
	if s.close() {
		panic(http.ErrAbortHandler)
	}
	return err
}
