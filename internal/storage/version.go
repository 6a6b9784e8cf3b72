package storage

import "encoding/binary"

// Header precedes each stored value, except the values of system keys.
type Header struct {
	Version uint64 // the index of the log entry that wrote the value
	Lease   uint64 // the lease whose end deletes the key; 0 if there is none
	Expiry  int64  // see command.ExpiryLeased; stored only with a lease
}

const (
	leasedBit  = 1 << 63 // set in a stored version if Lease and Expiry follow it
	leasedSize = versionSize + 16
)

// Size returns the length of the stored header, in bytes.
func (h Header) Size() int {
	if h.Lease == 0 {
		return versionSize
	}
	return leasedSize
}

// AppendValue appends the stored form of a value to b.
func (h Header) AppendValue(b, value []byte) []byte {
	if h.Lease == 0 {
		return append(binary.BigEndian.AppendUint64(b, h.Version), value...)
	}
	b = binary.BigEndian.AppendUint64(b, h.Version|leasedBit)
	b = binary.BigEndian.AppendUint64(b, h.Lease)
	return append(binary.BigEndian.AppendUint64(b, uint64(h.Expiry)), value...)
}

// EncodeValue returns the stored form of a value without a lease: its version, followed by the value.
func EncodeValue(value []byte, version uint64) []byte {
	return Header{Version: version}.AppendValue(make([]byte, 0, versionSize+len(value)), value)
}

// DecodeValue returns the value and the version in a stored value. The value aliases stored.
func DecodeValue(stored []byte) (value []byte, version uint64) {
	value, h := DecodeHeader(stored)
	return value, h.Version
}

// DecodeHeader is the inverse of [Header.AppendValue]. The value aliases stored.
func DecodeHeader(stored []byte) (value []byte, h Header) {
	h.Version = binary.BigEndian.Uint64(stored)
	if h.Version&leasedBit == 0 {
		return stored[versionSize:], h
	}
	h.Version &^= leasedBit
	h.Lease = binary.BigEndian.Uint64(stored[versionSize:])
	h.Expiry = int64(binary.BigEndian.Uint64(stored[versionSize+8:]))
	return stored[leasedSize:], h
}

// hasHeader reports whether a stored value is long enough for its header.
func hasHeader(stored []byte) bool {
	if len(stored) >= leasedSize {
		return true
	}
	return len(stored) >= versionSize && binary.BigEndian.Uint64(stored)&leasedBit == 0
}
