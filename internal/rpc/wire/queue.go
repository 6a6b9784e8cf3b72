package wire

import (
	"context"
	"errors"
	"sync"

	"github.com/skiffdb/skiff/internal/base/syncutil"
)

const (
	// maxQueued limits the bytes waiting to be written. It bounds how much data a new frame queues
	// behind, and how much memory beyond the Budget a peer can pin by not reading.
	maxQueued = 256 << 10
	// maxWrite limits the bytes of one Write. If the connection fails during a Write, it is unknown
	// whether they were sent.
	maxWrite = 128 << 10
	// keepBuffer is the largest buffer that an idle connection keeps. Larger buffers return to the
	// pool.
	keepBuffer = 16 << 10
)

// buffers is a pool of *[]byte for send queues.
var buffers sync.Pool

var errQueueClosed = errors.New("wire: connection closed")

// sendQueue collects frames from many senders for a single writer goroutine. Frames that are queued
// during one Write are batched into the next Write. The writer goroutine runs only while there is
// data to write. Otherwise a node with thousands of connections would have as many idle goroutines,
// each of which costs garbage collection time.
//
// A position is a byte offset from the start of the connection. Positions show whether a frame may
// have been sent: a frame that starts before passedToWrite was at least partly passed to Write, and
// any later frame was not.
type sendQueue struct {
	done        <-chan struct{} // closed after close; unblocks waiting calls of put
	startWriter func()          // starts the writer goroutine; must not block
	firstWaiter chan struct{}   // held by the first of the waiting senders
	drained     chan struct{}   // tells that sender that bytes have been written

	mu            sync.Mutex
	writing       bool   // the writer goroutine is running
	closed        bool   // nothing more is queued or handed out
	waiting       int    // senders in putWhenFits
	in            []byte // frames since the last swap
	out           []byte // the buffer being written
	rest          []byte // the part of out that next has not returned yet
	end           int64  // position of the end of in
	passedToWrite int64  // position up to which bytes were passed to Write
	written       int64  // position up to which Write has returned
}

func newSendQueue(done <-chan struct{}, startWriter func()) *sendQueue {
	return &sendQueue{
		done:        done,
		startWriter: startWriter,
		firstWaiter: make(chan struct{}, 1),
		drained:     make(chan struct{}, 1),
	}
}

// put queues a copy of f, and returns the offset of its first byte in the outgoing byte stream. If
// the queue is full, senders wait in FIFO order. After an error the frame is not in the queue.
func (q *sendQueue) put(ctx context.Context, f frame) (position int64, err error) {
	q.mu.Lock()
	if q.waiting > 0 || !q.fits(f) {
		q.waiting++
		q.mu.Unlock()
		return q.putWhenFits(ctx, f)
	}
	defer q.mu.Unlock()
	return q.append(f)
}

// putWhenFits is the slow path of put: it waits behind earlier senders until f fits. The caller has
// incremented waiting.
func (q *sendQueue) putWhenFits(ctx context.Context, f frame) (position int64, err error) {
	defer func() {
		q.mu.Lock()
		q.waiting--
		q.mu.Unlock()
	}()

	select {
	case q.firstWaiter <- struct{}{}:
		defer func() { <-q.firstWaiter }()
	case <-ctx.Done():
		return 0, ctx.Err()
	case <-q.done:
		return 0, errQueueClosed
	}

	for {
		q.mu.Lock()
		if q.fits(f) {
			defer q.mu.Unlock()
			return q.append(f)
		}
		q.mu.Unlock()

		select {
		case <-q.drained:
		case <-ctx.Done():
			return 0, ctx.Err()
		case <-q.done:
			return 0, errQueueClosed
		}
	}
}

// putNow queues f even if the queue is full. It is for small frames whose number is bounded: at
// most one cancel per queued request, and periodic alive frames.
func (q *sendQueue) putNow(f frame) {
	q.mu.Lock()
	defer q.mu.Unlock()
	_, _ = q.append(f) // a closed queue needs no such frames
}

// fits reports whether f can be queued without exceeding maxQueued. Call with mu held.
func (q *sendQueue) fits(f frame) bool {
	queued := q.end - q.written
	return queued+lengthSize+int64(f.size()) <= maxQueued
}

// append adds f to the queue, and starts the writer goroutine if needed. It returns the offset of f
// in the outgoing byte stream. Call with mu held.
func (q *sendQueue) append(f frame) (position int64, err error) {
	if q.closed {
		return 0, errQueueClosed
	}

	position = q.end
	if q.in == nil {
		if b, ok := buffers.Get().(*[]byte); ok {
			q.in = *b
		}
	}
	q.in = appendFrame(q.in, f)
	q.end += lengthSize + int64(f.size())

	if !q.writing {
		q.writing = true
		q.startWriter()
	}
	return position, nil
}

// next marks the previous chunk as written, and returns the next chunk. Only the writer goroutine
// calls it. The writer must write the whole chunk, and may use it until the following call. If next
// returns nil, the writer must exit.
func (q *sendQueue) next() []byte {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.written = q.passedToWrite
	if q.waiting > 0 {
		syncutil.Signal(q.drained)
	}

	if q.closed {
		return nil
	}
	if len(q.rest) == 0 && len(q.in) == 0 {
		q.shrink()
		q.writing = false
		return nil
	}

	if len(q.rest) == 0 {
		// Swap the two buffers: write the collected frames, and collect into the written buffer.
		q.in, q.out = q.out[:0], q.in
		q.rest = q.out
	}

	chunk := q.rest[:min(len(q.rest), maxWrite)]
	q.rest = q.rest[len(chunk):]
	q.passedToWrite += int64(len(chunk))
	return chunk
}

// shrink returns the buffers of an idle connection to the pool. Call with mu held.
func (q *sendQueue) shrink() {
	for _, b := range []*[]byte{&q.in, &q.out} {
		if cap(*b) > keepBuffer {
			unused := (*b)[:0]
			*b = nil
			buffers.Put(&unused)
		}
	}
}

// close stops the queue: next returns nothing more.
func (q *sendQueue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
}

// mayBeSent reports whether any byte of a frame may have been sent. position is the frame's stream
// offset, as put has returned it. The result is final once the queue is closed.
func (q *sendQueue) mayBeSent(position int64) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return position < q.passedToWrite
}
