package web

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"time"

	"github.com/skiffdb/skiff/internal/addon/httputil"
	"github.com/skiffdb/skiff/internal/base/budget"
)

// initialBufferSize is the initial buffer size for a request body. It is not charged to the memory budget.
const initialBufferSize = 4 << 10

// body reads the request body. The caller must call release when it no longer needs the content.
func (q *request) body(w http.ResponseWriter) (content []byte, release func(), err error) {
	if q.Header.Get("Content-Range") != "" {
		return nil, nil, badRequest(errors.New("Content-Range is not supported: a value is replaced as a whole"))
	}
	gzipped, err := httputil.Gzipped(q.Header)
	if err != nil {
		return nil, nil, &statusError{http.StatusUnsupportedMediaType, err}
	}

	// A body of unknown length (-1) also counts as small at first.
	b := &bodyReader{request: q, w: w, memory: &allocation{memory: q.s.memory, small: q.ContentLength < budget.Small}}
	if content, err = b.read(gzipped); err != nil {
		b.memory.release()
		return nil, nil, err
	}
	return content, b.memory.release, nil
}

// bodyReader reads one request body within the memory budget.
type bodyReader struct {
	*request
	w      http.ResponseWriter
	memory *allocation

	// A gzipped body needs two buffers. While it is received, laterBytes is the most that the
	// decompressed body can need. While it is decompressed, earlierBytes is the size of the
	// compressed body's buffer.
	earlierBytes, laterBytes int
	sharesWindow             bool // the body is being received, and shares an HTTP/2 flow-control window
}

// read returns the body, decompressed. One body may use a quarter of Options.Memory.
func (b *bodyReader) read(gzipped bool) ([]byte, error) {
	limit := int(b.s.options.Memory / 4)
	if !gzipped {
		return b.receive(limit)
	}

	// Decompress only after the whole body has arrived. A decompressor that waits for a slow client
	// would use more memory than many bodies do.
	b.laterBytes = limit                                               // the most that the decompressed body can need
	compressed, err := b.receive(limit + limit/64 + initialBufferSize) // gzip expands incompressible data
	if err != nil || len(compressed) == 0 {
		return compressed, err
	}

	decompressed, err := gzip.NewReader(bytes.NewReader(compressed))
	if err != nil {
		return nil, bodyError(err, limit)
	}

	b.earlierBytes = cap(compressed) // the compressed buffer stays in use
	b.laterBytes = 0
	const unknownLength = -1
	return b.readAll(decompressed, unknownLength, limit)
}

// receive reads the body from the client, up to limit bytes.
func (b *bodyReader) receive(limit int) ([]byte, error) {
	if b.ContentLength > int64(limit) {
		return nil, tooLarge(limit)
	}

	// Over HTTP/2, an unread body can fill the connection's flow-control window, and stall other
	// bodies. Count the bodies on such a connection, so that allocate can detect that.
	b.sharesWindow = sharesWindow(b.Request)
	if b.sharesWindow {
		b.s.windows.add(b.RemoteAddr, 1)
		defer func() {
			b.s.windows.add(b.RemoteAddr, -1)
			b.sharesWindow = false
		}()
	}
	return b.readAll(b.Body, int(b.ContentLength), limit)
}

// readAll reads up to limit bytes into a buffer that grows as they arrive. announced is the
// expected length, or -1 if it is unknown.
func (b *bodyReader) readAll(from io.ReadCloser, announced, limit int) (content []byte, err error) {
	in := http.MaxBytesReader(b.w, from, int64(limit))
	for size := 0; ; {
		size = nextSize(size, announced, limit)

		// The claim is the most memory that this buffer can need; see bodyMemory. It is smaller
		// than the limit while the body keeps to its announced length. One extra byte detects EOF.
		claim := limit
		if size <= announced+1 {
			claim = min(announced+1, limit)
		}

		// A gzipped body has two buffers. earlierBytes and laterBytes account for the other one.
		err := b.allocate(b.earlierBytes+size, b.earlierBytes+claim+b.laterBytes)
		// not all writers support deadlines
		_ = http.NewResponseController(b.w).SetReadDeadline(time.Now().Add(ioTimeout))
		b.s.extendWriteDeadline(b.w, ioTimeout)
		if err != nil {
			return nil, err
		}

		larger := make([]byte, size)
		copied := copy(larger, content)
		n, err := fill(in, larger[copied:])
		content = larger[:len(content)+n]

		if err == nil && len(content) == limit {
			_, err = fill(in, make([]byte, 1)) // at the limit, so this returns EOF or an error
		}
		if err == io.EOF {
			return content, nil
		}
		if err != nil {
			return nil, bodyError(err, limit)
		}
	}
}

var (
	errNoBodyMemory = &statusError{http.StatusServiceUnavailable,
		errors.New("too many large requests at a time: try again, here or at another node")}
	errStallsOthers = &statusError{http.StatusServiceUnavailable,
		errors.New("too many large requests at a time on this HTTP/2 connection: try again; " +
			"the server can queue them if it uses web.HTTP2Config")}
)

// allocate waits until the body holds size bytes of the memory budget. claim is the most that the
// body can need in total. Options.Timeout limits only the wait for admission, which is the first
// grant for a claim. An admitted body waits for other bodies, whose read deadlines bound that wait.
// allocate may clear the request's deadlines.
func (b *bodyReader) allocate(size, claim int) error {
	granted, admitted := b.memory.grow(int64(size), int64(claim))
	if granted == nil {
		return nil
	}

	// The client is not to blame for this wait, and over HTTP/2 deadlines also fire between reads.
	control := http.NewResponseController(b.w)
	_ = control.SetReadDeadline(time.Time{}) // not all writers support deadlines
	_ = control.SetWriteDeadline(time.Time{})

	var timeout, stalled <-chan time.Time
	if !admitted {
		timeout = time.After(b.s.options.Timeout)
	}
	if b.sharesWindow {
		stalled = time.Tick(maxStall)
	}

	for {
		select {
		case <-granted:
			return nil
		case <-timeout:
			return errNoBodyMemory
		case <-b.Context().Done():
			return errNoBodyMemory
		case <-stalled:
			bodiesOnConn := b.s.windows.add(b.RemoteAddr, 0) // adding 0 only reads the count
			if bodiesOnConn > 1 {                            // other bodies share this connection's window
				return errStallsOthers
			}
		}
	}
}

// nextSize returns the next buffer size after size bytes have arrived. It doubles the size, but
// stops at the announced length plus one byte, which is needed to detect EOF. A body can be longer
// than announced if middleware has decompressed it.
func nextSize(size, announced, limit int) int {
	next := max(2*size, initialBufferSize)
	if announced+1 > size {
		next = min(next, announced+1)
	}
	return min(next, limit)
}

// fill reads until p is full, or returns the error of r. [io.ReadFull] does not fit here: it
// returns the same error for a complete body and for a truncated one.
func fill(r io.Reader, p []byte) (n int, err error) {
	for n < len(p) && err == nil {
		var more int
		more, err = r.Read(p[n:])
		n += more
	}
	return n, err
}

func tooLarge(limit int) error {
	return &statusError{http.StatusRequestEntityTooLarge,
		fmt.Errorf("the request body must be at most %d bytes", limit)}
}

// bodyError maps an error from reading or decompressing a body to the status 413, 408 or 400.
func bodyError(err error, limit int) error {
	if _, large := errors.AsType[*http.MaxBytesError](err); large {
		return tooLarge(limit)
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return &statusError{http.StatusRequestTimeout,
			fmt.Errorf("the request body is arriving too slowly: a part of it took more than %v", ioTimeout)}
	}
	return badRequest(fmt.Errorf("read the body: %w", err))
}
