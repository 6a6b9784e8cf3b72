package command

import (
	"encoding/binary"
	"fmt"
)

// Stamp is the metadata that the leader attaches to a command: its caller, and the time at which it
// was proposed. The log entry stores the stamp separately, so that the leader can add it without
// copying the command.
type Stamp struct {
	// Time is the cluster's time in microseconds since 1970, 0 if the leader did not know it. No
	// decision may depend on it.
	Time int64
	// Caller identifies the caller, as authenticated by the node that served it; "" is a member
	// itself. The caller's permissions decide whether the command is allowed, see package access.
	// It is at most MaxCaller bytes long.
	Caller string
}

// MaxCaller is the maximum length of a caller's name, in bytes.
const MaxCaller = 255

const stampTimeLen = 8 // bytes

// EncodeStamp encodes a stamp: the time, the length of the caller's name in one byte, and the name.
// A later version may append more data, which earlier versions ignore. No decision may depend on
// such data without a new feature level.
func EncodeStamp(s Stamp) []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, stampTimeLen+1+len(s.Caller)), uint64(s.Time))
	return append(append(b, byte(len(s.Caller))), s.Caller...)
}

// DecodeStamp is the inverse of EncodeStamp. An entry without a stamp has the zero Stamp.
func DecodeStamp(b []byte) (Stamp, error) {
	if len(b) == 0 {
		return Stamp{}, nil
	}
	if len(b) <= stampTimeLen || len(b) <= stampTimeLen+int(b[stampTimeLen]) {
		return Stamp{}, fmt.Errorf("%w: stamp of %d bytes", ErrMalformed, len(b))
	}
	callerLen := b[stampTimeLen]
	caller := b[stampTimeLen+1:][:callerLen]
	return Stamp{Time: int64(binary.BigEndian.Uint64(b)), Caller: string(caller)}, nil
}
