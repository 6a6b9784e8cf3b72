package flowcontrol

import (
	"bytes"
	"encoding/binary"
	"errors"
	"net"
	"sync"
	"time"
)

const (
	// The window, in pieces. It starts at minWindow, with which others wait for 50 ms on a link of
	// 5 Mbit/s. With maxWindow, a connection whose round trip takes 100 ms carries 80 Mbit/s.
	minWindow, maxWindow = 2, 64

	// slowest is the lowest speed, in bytes per second, at which a working receiver processes data
	// on its disk.
	slowest = 4 << 20

	// maxMessage is how many bytes of a message earn the receiver more time for its answer. It covers
	// a request of raft. A snapshot can be far larger, but its receiver sends keepalives.
	maxMessage = 1 << 30

	// maxAnswers limits the bytes of answers that were not read yet.
	maxAnswers = 1 << 20
)

var errAnswers = errors.New("the other side answers what it was not asked")

// sender supports one reader and one writer at a time.
type sender struct {
	net.Conn
	patience, delay time.Duration
	progress        func()

	mu      sync.Mutex
	changed sync.Cond // something was read, or reading has failed
	reading bool      // a goroutine is reading, for all that wait
	err     error     // of reading

	buffer  [4 << 10]byte // for the goroutine that reads
	input   []byte        // an incomplete frame
	answers bytes.Buffer  // for Read

	window   float64       // how many pieces may be in flight
	flying   []time.Time   // when each piece in flight was sent
	partial  int           // bytes sent since the last whole piece
	shortest time.Duration // time of a piece since nothing was in flight

	message, before int // bytes of the latest two messages, each up to maxMessage
}

// Sender wraps the end that writes large messages. It fails if the other side neither accepts data
// nor answers for patience. The answer to a large message may take longer, since the message has to
// be written to a disk. delay is how long other connections may have to wait on the link for the
// data that this one has in flight. progress, which may be nil, is called when the other side has
// acknowledged pieces of a large message, and must not block.
//
// Deadlines have a special meaning: SetDeadline and SetWriteDeadline ignore the time, and mark the
// beginning of a new message. SetReadDeadline does nothing.
func Sender(c net.Conn, patience, delay time.Duration, progress func()) net.Conn {
	s := &sender{Conn: c, patience: patience, delay: delay, progress: progress, window: minWindow}
	s.changed.L = &s.mu
	return s
}

func (s *sender) SetDeadline(time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.before, s.message = s.message, 0
	return nil
}

func (s *sender) SetWriteDeadline(t time.Time) error { return s.SetDeadline(t) }
func (s *sender) SetReadDeadline(time.Time) error    { return nil }

func (s *sender) Write(b []byte) (written int, err error) {
	for written < len(b) {
		room, err := s.room()
		if err != nil {
			return written, err
		}
		part := b[written:min(len(b), written+room)]
		now := time.Now()
		s.launch(len(part), now)
		if err := s.Conn.SetWriteDeadline(now.Add(s.patience)); err != nil {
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

// room waits until something may be sent, and returns how many bytes.
func (s *sender) room() (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	err := s.await(func() bool { return len(s.flying) < int(s.window) })
	return (int(s.window)-len(s.flying))*piece - s.partial, err
}

func (s *sender) launch(n int, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.flying) == 0 {
		s.shortest = 0
	}
	s.message = min(s.message+n, maxMessage)
	for s.partial += n; s.partial >= piece; s.partial -= piece {
		s.flying = append(s.flying, now)
	}
}

func (s *sender) Read(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.await(func() bool { return s.answers.Len() > 0 || len(b) == 0 }); err != nil {
		return 0, err
	}
	n, _ := s.answers.Read(b) // it has some
	return n, nil
}

// await returns when ok returns true, or with an error when nothing more will arrive. One of the
// waiting goroutines reads for all. The caller holds the lock.
func (s *sender) await(ok func() bool) error {
	for !ok() {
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

// read reads once. It releases the lock meanwhile.
func (s *sender) read() error {
	atWork := int64(s.before) // bytes that the other side may be processing instead of reading
	if len(s.flying) == 0 {
		atWork += int64(s.message)
	}
	patience := s.patience + time.Duration(atWork)*time.Second/slowest
	s.mu.Unlock()
	err := s.Conn.SetReadDeadline(time.Now().Add(patience))
	n := 0
	if err == nil {
		n, err = s.Conn.Read(s.buffer[:])
	}
	s.mu.Lock()
	s.input = append(s.input, s.buffer[:n]...)
	s.parse()
	if s.answers.Len() > maxAnswers {
		return errAnswers
	}
	return err
}

// parse handles the complete frames in input.
func (s *sender) parse() {
	rest := s.input
	for len(rest) >= 2 {
		head := binary.BigEndian.Uint16(rest)
		if head&acknowledged != 0 {
			s.arrived(int(head &^ acknowledged))
			rest = rest[2:]
			continue
		}
		if len(rest) < 2+int(head) {
			break
		}
		s.answers.Write(rest[2:][:head])
		rest = rest[2+int(head):]
	}
	s.input = append(s.input[:0], rest...)
}

// arrived is called when the other side has read some pieces. It adjusts the window so that a piece
// takes the shortest time plus the delay. The window grows only while it is full.
func (s *sender) arrived(pieces int) {
	// Heartbeats add up to pieces too, and say nothing about large packets.
	if s.progress != nil && max(s.message, s.before) >= piece {
		s.progress()
	}
	now := time.Now()
	full := len(s.flying) >= int(s.window)
	for range min(pieces, len(s.flying)) {
		took := max(now.Sub(s.flying[0]), 1)
		s.flying = s.flying[1:]
		if s.shortest == 0 || took < s.shortest {
			s.shortest = took
		}
		change := min(float64(s.shortest+s.delay-took)/float64(took), 1)
		if change < 0 || full {
			s.window = min(max(s.window+change, minWindow), maxWindow)
		}
	}
}
