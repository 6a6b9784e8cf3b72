package protocol

import "encoding/binary"

// Get is the request of MethodGet.
type Get struct {
	Consistency byte
	Key         []byte
	WithExpiry  bool
}

// withExpiry is the bit of Get.WithExpiry in the byte of the consistency.
const withExpiry = 0x80

// Encode returns the consistency in one byte, followed by the key.
func (g Get) Encode() []byte {
	first := g.Consistency
	if g.WithExpiry {
		first |= withExpiry
	}
	return append([]byte{first}, g.Key...)
}

// DecodeGet is the inverse of [Get.Encode].
func DecodeGet(payload []byte) (Get, error) {
	if len(payload) == 0 || payload[0]&^withExpiry > MaxConsistency {
		return Get{}, ErrMalformed
	}
	return Get{Consistency: payload[0] &^ withExpiry, Key: payload[1:], WithExpiry: payload[0]&withExpiry != 0}, nil
}

// CutGet is like DecodeGet, but skips the leading timeout.
func CutGet(payload []byte) (Get, error) {
	if len(payload) < timeoutLen {
		return Get{}, ErrMalformed
	}
	return DecodeGet(payload[timeoutLen:])
}

// Reply encodes the reply to g; see [EncodeVersioned]. With WithExpiry, the expiry precedes it in 8
// bytes.
func (g Get) Reply(value []byte, version uint64, expiry int64) []byte {
	if !g.WithExpiry {
		return EncodeVersioned(value, version)
	}

	reply := binary.BigEndian.AppendUint64(make([]byte, 0, 16+len(value)), uint64(expiry))
	return append(binary.BigEndian.AppendUint64(reply, version), value...)
}

// DecodeExpiring is the inverse of [Get.Reply] with WithExpiry. It returns err if that is not nil.
func DecodeExpiring(reply []byte, err error) (value []byte, version uint64, expiry int64, _ error) {
	rest, first, err := DecodeVersioned(reply, err)
	value, version, err = DecodeVersioned(rest, err)
	return value, version, int64(first), err
}
