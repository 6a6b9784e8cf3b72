package command

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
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
// [AppendChecksum] adds a trailer. A later version may append more data, which earlier versions
// ignore. No decision may depend on such data without a new feature level.
func EncodeStamp(s Stamp) []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, stampTimeLen+1+len(s.Caller)+trailerLen), uint64(s.Time))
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

// trailerLen is the size of a stamp's trailer: a reserved zero byte and a CRC-32C. It is not a power
// of two. Otherwise one flipped bit in the length of the name could make the trailer a part of the
// name, and the stamp would pass as one without a checksum.
const trailerLen = 1 + crc32.Size

// AppendChecksum appends the checksum of an encoded stamp and its command to that stamp. A follower's
// log computes its own checksum, which cannot reveal corruption on the network.
func AppendChecksum(stamp, cmd []byte) []byte {
	stamp = append(stamp, 0)
	return binary.BigEndian.AppendUint32(stamp, checksum(stamp, cmd))
}

// Intact reports whether a stamp and its command are as a leader wrote them. A stored stamp may
// have no checksum, and then passes if its length is right.
func Intact(stamp, cmd []byte) bool {
	if len(stamp) <= stampTimeLen {
		return len(stamp) == 0
	}
	nameEnd := stampTimeLen + 1 + int(stamp[stampTimeLen])
	if len(stamp) < nameEnd+trailerLen {
		return len(stamp) == nameEnd
	}
	covered := nameEnd + trailerLen - crc32.Size
	return binary.BigEndian.Uint32(stamp[covered:]) == checksum(stamp[:covered], cmd)
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// checksum leaves out the commands that a relocation rewrites. It keeps their stamps, so
// followers would refuse those entries forever.
func checksum(stamp, cmd []byte) uint32 {
	sum := crc32.Checksum(stamp, castagnoli)
	if IsInit(cmd) || IsAdmit(cmd) || IsLocation(cmd) {
		return sum
	}
	return crc32.Update(sum, castagnoli, cmd)
}
