package flowcontrol

import (
	"bytes"
	"encoding/binary"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/skiffdb/skiff/internal/base/sched"
)

const (
	// Bounds of the window, in pieces. The window starts at minWindow, which delays other traffic
	// by 50 ms on a 5 Mbit/s link. maxWindow allows 80 Mbit/s at a round-trip time of 100 ms.
	minWindow, maxWindow = 2, 64

	// minDiskRate is the lowest rate, in bytes per second, at which a healthy receiver is assumed
	// to write data to its disk.
	minDiskRate = 4 << 20

	// maxMessage caps the message size that extends the reply timeout. It covers any Raft RPC. A
	// snapshot can be far larger, but its receiver sends keep-alives.
	maxMessage = 1 << 30

	// maxUnreadReplies limits the bytes of buffered, unread replies.
	maxUnreadReplies = 1 << 20
)

var errUnsolicitedReplies = errors.New("the peer sent too many unsolicited replies")

// sender is the end of a connection that writes large messages. It limits the unacknowledged pieces
// (pieceSize bytes each) to a window. It supports one reader and one writer concurrently.
type sender struct {
	net.Conn
	timeout  time.Duration // how long the peer may neither accept data nor reply
	delay    time.Duration // the queueing delay that the data in flight may cause
	progress func()        // called when pieces of a large message are acknowledged; may be nil

	mu      sync.Mutex
	changed sync.Cond // signaled after each read, successful or not
	reading bool      // one goroutine is reading on behalf of all waiters
	err     error     // sticky read error

	buffer  [4 << 10]byte // owned by the reading goroutine
	input   []byte        // an incomplete frame
	replies bytes.Buffer  // reply bytes for Read

	window   float64       // how many pieces may be in flight
	inFlight []time.Time   // send time of each unacknowledged piece
	partial  int           // bytes sent since the last whole piece
	minRTT   time.Duration // lowest round-trip time of a piece since inFlight was last empty

	messageSize int   // bytes of the current message, capped at maxMessage
	unanswered  []int // the same for earlier messages whose replies are outstanding, oldest first
}

// Sender wraps the end that writes large messages. Reads and writes fail if the peer neither
// accepts data nor replies within timeout. The reply to a large message gets extra time, because
// the peer must write the message to disk.
//
// delay is how long this connection's data in flight may delay other connections on the same link.
// progress is called when the peer acknowledges pieces of a large message. It may be nil, and must
// not block.
//
// The methods for deadlines ignore the time. They mark the boundaries of messages, at which raft's
// transport calls them. SetDeadline starts a message when all earlier ones have their replies. In a
// pipeline, SetWriteDeadline starts each message, and SetReadDeadline starts the wait for each reply.
func Sender(c net.Conn, timeout, delay time.Duration, progress func()) net.Conn {
	s := &sender{Conn: c, timeout: timeout, delay: delay, progress: progress, window: minWindow}
	s.changed.L = &s.mu
	return s
}

// SetDeadline marks the start of the only message in flight; see [Sender].
func (s *sender) SetDeadline(time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unanswered, s.messageSize = nil, 0
	return nil
}

// SetWriteDeadline marks the start of a message in a pipeline.
func (s *sender) SetWriteDeadline(time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unanswered, s.messageSize = append(s.unanswered, s.messageSize), 0
	return nil
}

// SetReadDeadline marks the start of the wait for a reply in a pipeline, so the preceding message has
// its reply. The first call drops the message from before the pipeline, which may be empty.
func (s *sender) SetReadDeadline(time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.unanswered) > 0 {
		s.unanswered = slices.Delete(s.unanswered, 0, 1)
	}
	return nil
}

// Write sends b, and waits for acknowledgements whenever the window is full.
func (s *sender) Write(b []byte) (written int, err error) {
	for written < len(b) {
		freeBytes, err := s.awaitWindow()
		if err != nil {
			return written, err
		}

		part := b[written:min(len(b), written+freeBytes)]
		now := time.Now()
		s.recordSent(len(part), now)
		if err := s.Conn.SetWriteDeadline(now.Add(s.timeout)); err != nil {
			return written, err
		}
		n, err := s.Conn.Write(part)
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

// awaitWindow waits until the window is not full, and returns how many bytes may be sent.
func (s *sender) awaitWindow() (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	err := s.await(func() bool { return len(s.inFlight) < int(s.window) })
	freePieces := int(s.window) - len(s.inFlight)
	return freePieces*pieceSize - s.partial, err
}

// recordSent counts n bytes that are about to be sent, and adds each completed piece to inFlight.
func (s *sender) recordSent(n int, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.inFlight) == 0 {
		s.minRTT = 0 // onAck measures it anew
	}
	s.messageSize = min(s.messageSize+n, maxMessage)
	for s.partial += n; s.partial >= pieceSize; s.partial -= pieceSize {
		s.inFlight = append(s.inFlight, now)
	}
}

// Read returns the receiver's reply bytes, without the framing and the acknowledgements.
func (s *sender) Read(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.await(func() bool { return s.replies.Len() > 0 || len(b) == 0 }); err != nil {
		return 0, err
	}
	n, _ := s.replies.Read(b) // cannot fail: the buffer has data
	return n, nil
}

// await reads until satisfied returns true, or reading fails. One of the waiting goroutines reads
// on behalf of all. The caller holds the lock.
func (s *sender) await(satisfied func() bool) error {
	for !satisfied() {
		switch {
		case s.err != nil:
			return s.err
		case s.reading:
			s.changed.Wait()
		default:
			s.reading = true
			s.err = s.read()
			s.reading = false
			s.changed.Broadcast()
		}
	}
	return nil
}

// read reads from the connection once, and handles the frames that have arrived. Its timeout
// includes the time that the peer needs to write all unanswered messages to disk. It releases the
// lock during the read.
func (s *sender) read() error {
	var processing int64 // bytes that the peer may be busy processing
	for _, size := range s.unanswered {
		processing += int64(size)
	}
	if len(s.inFlight) == 0 { // no piece of the current message is still in transit
		processing += int64(s.messageSize)
	}
	timeout := s.timeout + time.Duration(min(processing, 2*maxMessage))*time.Second/minDiskRate

	s.mu.Unlock()
	err := s.Conn.SetReadDeadline(time.Now().Add(sched.Extend(timeout)))
	n := 0
	if err == nil {
		n, err = s.Conn.Read(s.buffer[:])
	}
	s.mu.Lock()

	s.input = append(s.input, s.buffer[:n]...)
	s.parse()
	if s.replies.Len() > maxUnreadReplies {
		return errUnsolicitedReplies
	}
	return err
}

// parse handles the complete frames in input, and keeps the rest. A frame starts with a two-byte
// header: either ackFlag and a number of acknowledged pieces, or the length of the reply bytes that
// follow.
func (s *sender) parse() {
	rest := s.input
	for len(rest) >= 2 {
		head := binary.BigEndian.Uint16(rest)
		if head&ackFlag != 0 {
			s.onAck(int(head &^ ackFlag))
			rest = rest[2:]
			continue
		}
		if len(rest) < 2+int(head) {
			break
		}
		s.replies.Write(rest[2:][:head])
		rest = rest[2+int(head):]
	}
	s.input = append(s.input[:0], rest...)
}

// onAck handles the receiver's acknowledgement of a number of pieces (pieceSize bytes each). It
// steers the window so that a piece's round trip takes minRTT plus the allowed queueing delay. The
// window grows only while it is full.
func (s *sender) onAck(pieces int) {
	// Heartbeats also add up to whole pieces, but do not prove that large packets get through.
	isLarge := func(size int) bool { return size >= pieceSize }
	if s.progress != nil && (isLarge(s.messageSize) || slices.ContainsFunc(s.unanswered, isLarge)) {
		s.progress()
	}

	now := time.Now()
	windowFull := len(s.inFlight) >= int(s.window)
	for range min(pieces, len(s.inFlight)) {
		rtt := max(now.Sub(s.inFlight[0]), 1)
		s.inFlight = s.inFlight[1:]
		if s.minRTT == 0 || rtt < s.minRTT {
			s.minRTT = rtt
		}

		// Grow by up to one piece if the round trip was below the target, and shrink if above.
		targetRTT := s.minRTT + s.delay
		change := min(float64(targetRTT-rtt)/float64(rtt), 1)
		if change < 0 || windowFull {
			s.window = min(max(s.window+change, minWindow), maxWindow)
		}
	}
}
