package protocol

import (
	"context"
	"encoding/binary"
	"math"
	"time"

	"github.com/vmihailenco/msgpack/v5"
)

// Encode encodes a reply in msgpack, or returns err if it is not nil.
func Encode[Reply any](reply Reply, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	return msgpack.Marshal(&reply)
}

// timeoutLen is the size, in bytes, of the timeout that starts each request of a client.
const timeoutLen = 4

// WithDeadline prepends a request's timeout to its payload, in milliseconds; 0 means none. The
// timeout is 90% of ctx's remaining time, so that the node's error still reaches the client if the
// node finds no leader.
func WithDeadline(ctx context.Context, payload []byte) []byte {
	var ms uint32
	if deadline, ok := ctx.Deadline(); ok {
		left := time.Until(deadline) / 10 * 9 // multiplying first overflows from 32 years on
		ms = uint32(min(max(left.Milliseconds(), 1), math.MaxUint32))
	}
	return append(binary.BigEndian.AppendUint32(make([]byte, 0, timeoutLen+len(payload)), ms), payload...)
}

// CutDeadline is the inverse of WithDeadline. It returns a context with the timeout, and the rest
// of the payload.
func CutDeadline(ctx context.Context, payload []byte) (context.Context, context.CancelFunc, []byte, error) {
	if len(payload) < timeoutLen {
		return ctx, nil, nil, ErrMalformed
	}
	ms := binary.BigEndian.Uint32(payload)
	if ms == 0 {
		return ctx, func() {}, payload[timeoutLen:], nil
	}
	ctx, cancel := context.WithTimeout(ctx, time.Duration(ms)*time.Millisecond)
	return ctx, cancel, payload[timeoutLen:], nil
}

// ShortestLimit returns the shortest timeout among the requests, but at most longest. Each request
// starts with its timeout in milliseconds, or 0 for none; see [WithDeadline].
func ShortestLimit(requests [][]byte, longest time.Duration) time.Duration {
	for _, payload := range requests {
		if len(payload) < timeoutLen {
			continue
		}
		if ms := binary.BigEndian.Uint32(payload); ms > 0 {
			longest = min(longest, time.Duration(ms)*time.Millisecond)
		}
	}
	return longest
}

// WithCaller encodes a caller's name, prefixed by its length in one byte, followed by the command.
func WithCaller(caller string, cmd []byte) []byte {
	payload := make([]byte, 0, 1+len(caller)+len(cmd))
	return append(append(append(payload, byte(len(caller))), caller...), cmd...)
}

// CutCaller splits a payload into the caller's name and the command. The first byte is the length
// of the name; see [WithCaller].
func CutCaller(payload []byte) (caller string, cmd []byte, err error) {
	if len(payload) == 0 || len(payload) <= int(payload[0]) {
		return "", nil, ErrMalformed
	}
	end := 1 + int(payload[0])
	return string(payload[1:end]), payload[end:], nil
}

// WithLeader encodes a reply to MethodSubmit: the leader's address, prefixed by its length in one
// byte, followed by the result. The client can send its next commands to that address.
func WithLeader(leader string, result []byte) []byte {
	if len(leader) > math.MaxUint8 {
		leader = "" // the length does not fit in one byte
	}
	return append(append([]byte{byte(len(leader))}, leader...), result...)
}

// CutLeader splits a reply to MethodSubmit into the leader's address and the result. The first byte
// is the length of the address; see [WithLeader].
func CutLeader(reply []byte) (leader string, result []byte, err error) {
	if len(reply) < 1 || len(reply) < 1+int(reply[0]) {
		return "", nil, ErrMalformed
	}
	end := 1 + int(reply[0])
	return string(reply[1:end]), reply[end:], nil
}

// The read consistency levels, see skiff.Consistency.
const (
	LinearizableReads = 0
	LeaseReads        = 1
	StaleReads        = 2 // read the local state without waiting
	MaxConsistency    = StaleReads
)

// CutConsistency splits a read request into the leading consistency and the rest.
func CutConsistency(payload []byte) (consistency byte, rest []byte, err error) {
	if len(payload) == 0 || payload[0] > MaxConsistency {
		return 0, nil, ErrMalformed
	}
	return payload[0], payload[1:], nil
}

// EncodeVersioned encodes a version in 8 bytes, followed by the value.
func EncodeVersioned(value []byte, version uint64) []byte {
	return append(binary.BigEndian.AppendUint64(make([]byte, 0, 8+len(value)), version), value...)
}

// DecodeVersioned is the inverse of EncodeVersioned. It returns err if that is not nil.
func DecodeVersioned(reply []byte, err error) ([]byte, uint64, error) {
	switch {
	case err != nil:
		return nil, 0, err
	case len(reply) < 8:
		return nil, 0, ErrMalformed
	}
	return reply[8:], binary.BigEndian.Uint64(reply), nil
}

// EncodeBool encodes a boolean reply.
func EncodeBool(b bool) []byte {
	if b {
		return []byte{1}
	}
	return []byte{0}
}

// DecodeBool is the inverse of EncodeBool. It returns err if that is not nil.
func DecodeBool(reply []byte, err error) (bool, error) {
	switch {
	case err != nil:
		return false, err
	case len(reply) != 1:
		return false, ErrMalformed
	}
	return reply[0] == 1, nil
}

// EncodeTime encodes microseconds since 1970.
func EncodeTime(t int64) []byte { return binary.BigEndian.AppendUint64(nil, uint64(t)) }

// DecodeTime is the inverse of EncodeTime. It returns err if that is not nil.
func DecodeTime(reply []byte, err error) (int64, error) {
	switch {
	case err != nil:
		return 0, err
	case len(reply) != 8:
		return 0, ErrMalformed
	}
	return int64(binary.BigEndian.Uint64(reply)), nil
}

// MaxMessage is the size of the largest request or reply between a client and a node. The largest is
// a watch commit, with the values of one batch of 32 MiB plus up to 16 MiB of previous values. The
// batch of a prefix's owner may exceed its limit by an eighth.
const MaxMessage = (32<<20)*9/8 + 20<<20
