package flowcontrol

import (
	"encoding/binary"
	"net"
)

// Short is a sender for single messages that are too short to need flow control. Unlike [Sender],
// it leaves the deadlines to the caller, and a Read that has timed out can be retried.
type Short struct {
	net.Conn

	buffer    [512]byte
	input     []byte // the part of buffer that is not parsed yet
	frameLeft int    // unread bytes of the current frame
}

// Read reads reply bytes, and skips acknowledgements.
func (s *Short) Read(b []byte) (int, error) {
	for {
		switch {
		case s.frameLeft > 0 && len(s.input) > 0:
			n := copy(b, s.input[:min(s.frameLeft, len(s.input))])
			s.input = s.input[n:]
			s.frameLeft -= n
			return n, nil
		case len(s.input) >= 2: // a frame header: an acknowledgement, or the length of reply bytes
			if head := binary.BigEndian.Uint16(s.input); head&ackFlag == 0 {
				s.frameLeft = int(head)
			}
			s.input = s.input[2:]
		default: // read more, after any partial header
			kept := copy(s.buffer[:], s.input)
			n, err := s.Conn.Read(s.buffer[kept:])
			s.input = s.buffer[:kept+n]
			if n == 0 && err != nil {
				return 0, err
			}
		}
	}
}
