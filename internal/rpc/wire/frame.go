package wire

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
)

type frameType byte

const (
	frameRequest frameType = 1
	frameReply   frameType = 2
	frameError   frameType = 3
	frameCancel  frameType = 4

	// Frames of messages that are sent in parts; see large.go.
	frameAsk         frameType = 5 // announces a large request, and asks for permission to send it
	frameGo          frameType = 6 // grants that permission
	frameLargeReply  frameType = 7 // announces a large reply
	frameRequestPart frameType = 8
	frameReplyPart   frameType = 9

	frameAlive frameType = 10 // shows that this side is receiving, or is applying backpressure
)

const (
	lengthSize      = 4     // the length field that starts each frame
	headerSize      = 1 + 8 // type and id
	errorHeaderSize = 2 + 4 // code and length of the message

	// maxPayload is the longest payload of a frame. A message with a longer one is sent in parts,
	// with other frames in between.
	maxPayload = 64 << 10
	maxFrame   = headerSize + 1 + maxPayload // the 1 is a request's method byte
)

// frame is one protocol message, or one part of a large message. doc.go describes the layout.
type frame struct {
	typ     frameType
	id      uint64
	method  byte // only for request and ask frames
	payload []byte
}

func (t frameType) hasMethod() bool { return t == frameRequest || t == frameAsk }

// size returns the value of the frame's length field: the number of bytes that follow that field.
func (f frame) size() int {
	n := headerSize + len(f.payload)
	if f.typ.hasMethod() {
		n++ // the method byte
	}
	return n
}

// appendFrame appends the encoding of f to buf.
func appendFrame(buf []byte, f frame) []byte {
	buf = binary.BigEndian.AppendUint32(buf, uint32(f.size()))
	buf = append(buf, byte(f.typ))
	buf = binary.BigEndian.AppendUint64(buf, f.id)
	if f.typ.hasMethod() {
		buf = append(buf, f.method)
	}
	return append(buf, f.payload...)
}

// readHeader reads a frame's header, and returns the size n of the payload that follows. The
// frame's length must not exceed limit. The error is io.EOF at a clean end of the stream, and a
// *ProtocolError for a malformed header.
func readHeader(r *bufio.Reader, limit int) (f frame, n int, err error) {
	head, err := r.Peek(lengthSize)
	if err != nil {
		if len(head) > 0 {
			err = unexpectedEOF(err)
		}
		return frame{}, 0, err
	}

	length := int64(binary.BigEndian.Uint32(head))
	if length > int64(limit) {
		return frame{}, 0, protocolErrorf("a frame of %d bytes exceeds the limit of %d", length, limit)
	}
	if length < headerSize {
		return frame{}, 0, protocolErrorf("a frame of %d bytes is too short", length)
	}

	head, err = r.Peek(lengthSize + headerSize)
	if err != nil {
		return frame{}, 0, unexpectedEOF(err)
	}
	f = frame{
		typ: frameType(head[lengthSize]),
		id:  binary.BigEndian.Uint64(head[lengthSize+1:]),
	}
	_, _ = r.Discard(len(head)) // cannot fail: the bytes are buffered
	n = int(length) - headerSize

	if f.typ.hasMethod() {
		if n == 0 {
			return frame{}, 0, protocolErrorf("request %d has no method", f.id)
		}
		if f.method, err = r.ReadByte(); err != nil {
			return frame{}, 0, unexpectedEOF(err)
		}
		n--
	}
	return f, n, f.checkPayload(n)
}

// checkPayload returns an error if a frame of this type cannot have a payload of n bytes.
func (f frame) checkPayload(n int) error {
	switch f.typ {
	case frameRequest, frameReply, frameError:
		return nil
	case frameRequestPart, frameReplyPart:
		if n == 0 {
			return protocolErrorf("a part of message %d is empty", f.id)
		}
		return nil
	case frameCancel, frameGo, frameAlive:
		if n > 0 {
			return protocolErrorf("a frame of type %d has a payload of %d bytes", f.typ, n)
		}
		return nil
	case frameAsk, frameLargeReply:
		if n != sizeFieldLen {
			return protocolErrorf("the size of message %d takes %d bytes", f.id, n)
		}
		return nil
	}
	return protocolErrorf("unknown frame type %d", f.typ)
}

// unexpectedEOF maps io.EOF to io.ErrUnexpectedEOF, for reads in the middle of a frame.
func unexpectedEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

// ProtocolError means that the peer violated the protocol. It fails the connection.
type ProtocolError struct{ Reason string }

func (e *ProtocolError) Error() string { return "wire: protocol error: " + e.Reason }

func protocolErrorf(format string, args ...any) error {
	return &ProtocolError{Reason: fmt.Sprintf(format, args...)}
}

// RemoteError is the error that the peer's handler returned. The two sides define the codes; 0 is
// any error that is not a RemoteError.
type RemoteError struct {
	Code    uint16
	Message string
	Detail  []byte
}

func (e *RemoteError) Error() string { return e.Message }

// IsReply implements errs.Reply.
func (*RemoteError) IsReply() {}

// remoteError returns the RemoteError to send for err, in at most size bytes of payload. The code
// always fits. If the rest does not, it omits the detail, and then cuts the message.
func remoteError(err error, size int) *RemoteError {
	e, ok := errors.AsType[*RemoteError](err)
	if !ok {
		e = &RemoteError{Message: err.Error()}
	}
	maxContent := size - errorHeaderSize
	if len(e.Message)+len(e.Detail) <= maxContent {
		return e
	}
	return &RemoteError{Code: e.Code, Message: clip(e.Message, maxContent)}
}

// encode returns the payload of an error frame: code, message length, message and detail.
func (e *RemoteError) encode() []byte {
	buf := make([]byte, 0, errorHeaderSize+len(e.Message)+len(e.Detail))
	buf = binary.BigEndian.AppendUint16(buf, e.Code)
	buf = binary.BigEndian.AppendUint32(buf, uint32(len(e.Message)))
	buf = append(buf, e.Message...)
	return append(buf, e.Detail...)
}

// decodeRemoteError decodes an error frame, and takes ownership of payload. The error is a
// *ProtocolError.
func decodeRemoteError(payload []byte) (*RemoteError, error) {
	if len(payload) < errorHeaderSize {
		return nil, protocolErrorf("an error frame's payload of %d bytes is too short", len(payload))
	}
	code := binary.BigEndian.Uint16(payload)
	length := binary.BigEndian.Uint32(payload[2:]) // of the message; follows the code
	rest := payload[errorHeaderSize:]
	if int64(length) > int64(len(rest)) {
		return nil, protocolErrorf("an error frame announces a message of %d bytes and has %d", length, len(rest))
	}

	e := &RemoteError{Code: code, Message: string(rest[:length])}
	if detail := rest[length:]; len(detail) > 0 {
		e.Detail = detail
	}
	return e, nil
}

// Bounds of Config.MaxMessage. The minimum fits an error frame with a useful message. The maximum
// fits both the length field and an int on every platform.
const (
	minMaxMessage = 1 << 10
	maxMaxMessage = math.MaxInt32
)
