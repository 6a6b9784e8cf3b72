// Package flowcontrol provides flow control for large messages on slow links. It wraps both ends of
// a connection. The sender writes messages of any size, and the receiver writes short replies.
//
// The receiver acknowledges each piece (16 KiB) that it reads. The sender's timeout therefore
// applies to progress and not to the whole message: a message may take any time, but fails within
// the timeout once it stalls.
//
// The sender also limits the bytes in flight, so that other connections on the same link, such as
// the leader's heartbeats, do not queue behind them. The limit is the amount that the link carries
// in one minimal round trip plus a configured delay.
//
// The sender's data goes on the wire unchanged. The receiver sends frames with a two-byte header.
// If ackFlag is set, the rest of the header is the number of pieces read. Otherwise the header is
// the length of the reply bytes that follow.
package flowcontrol

import (
	"encoding/binary"
	"net"
)

const (
	pieceSize = 16 << 10    // the unit, in bytes, in which the receiver acknowledges data
	ackFlag   = 1 << 15     // set in a frame header that acknowledges pieces
	maxFrame  = ackFlag - 1 // reply bytes, or pieces, per frame
)

// receiver is the end of a connection that reads large messages, and acknowledges them piece by
// piece. It supports one reader and several concurrent writers.
type receiver struct {
	net.Conn
	unacked int // bytes read but not yet acknowledged

	// writing is a lock that is held during a write. It is a channel because the write can block,
	// and time does not advance in a synctest bubble while a goroutine waits for a mutex.
	writing chan struct{}
}

// Receiver wraps the end that reads large messages.
func Receiver(c net.Conn) net.Conn { return &receiver{Conn: c, writing: make(chan struct{}, 1)} }

// Read reads the sender's data, and acknowledges each complete piece.
func (r *receiver) Read(b []byte) (int, error) {
	n, err := r.Conn.Read(b[:min(len(b), pieceSize*maxFrame)]) // so that one frame can acknowledge it all
	r.unacked += n
	if pieces := r.unacked / pieceSize; pieces > 0 {
		r.unacked %= pieceSize
		// A write error also surfaces in the next Read or Write.
		_ = r.writeFrame(ackFlag|uint16(pieces), nil)
	}
	return n, err
}

// Write sends reply bytes, split into frames.
func (r *receiver) Write(b []byte) (written int, err error) {
	for written < len(b) {
		part := b[written:min(len(b), written+maxFrame)]
		if err := r.writeFrame(uint16(len(part)), part); err != nil {
			return written, err
		}
		written += len(part)
	}
	return written, nil
}

// writeFrame sends a two-byte header and the reply bytes b in one write.
func (r *receiver) writeFrame(head uint16, b []byte) error {
	r.writing <- struct{}{}
	defer func() { <-r.writing }()
	_, err := r.Conn.Write(append(binary.BigEndian.AppendUint16(make([]byte, 0, 2+len(b)), head), b...))
	return err
}
