package storage

import (
	"encoding/binary"
	"fmt"

	"github.com/golang/snappy"
)

// Header precedes each stored value, except the values of system keys.
type Header struct {
	Version uint64 // the index of the log entry that wrote the value
	Lease   uint64 // the lease whose end deletes the key; 0 if there is none
	Expiry  int64  // see command.ExpiryLeased; stored only with a lease

	// Compressed means that the value is stored as a snappy block; see command.Compress. All reads
	// of this package return it decompressed.
	Compressed bool
}

const (
	leasedBit     = 1 << 63 // set in a stored version if Lease and Expiry follow it
	compressedBit = 1 << 62 // set in a stored version for Header.Compressed
	leasedSize    = versionSize + 16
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
	if h.Compressed {
		h.Version |= compressedBit
	}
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

// DecodeValue returns the value and the header in a stored value. The value aliases stored, unless
// it had to be decompressed.
func DecodeValue(stored []byte) (value []byte, h Header, err error) {
	if err := checkHeader(stored); err != nil {
		return nil, Header{}, err
	}
	value, h = cutHeader(stored)
	if h.Compressed {
		value, err = Decompress(nil, value)
	}
	return value, h, err
}

// cutHeader is the inverse of [Header.AppendValue]. body aliases stored, and may be compressed.
func cutHeader(stored []byte) (body []byte, h Header) {
	word := binary.BigEndian.Uint64(stored)
	h.Version, h.Compressed = word&^(leasedBit|compressedBit), word&compressedBit != 0
	if word&leasedBit == 0 {
		return stored[versionSize:], h
	}
	h.Lease = binary.BigEndian.Uint64(stored[versionSize:])
	h.Expiry = int64(binary.BigEndian.Uint64(stored[versionSize+8:]))
	return stored[leasedSize:], h
}

// Decompress returns the plain form of a compressed value. It uses buffer if that is large enough.
// The error is [ErrCorrupt].
func Decompress(buffer, block []byte) ([]byte, error) {
	if _, err := DecompressedSize(block); err != nil {
		return nil, err
	}

	plain, err := snappy.Decode(buffer[:cap(buffer)], block)
	if err != nil {
		return nil, fmt.Errorf("%w: compressed value: %w", ErrCorrupt, err)
	}
	return plain, nil
}

// DecompressedSize returns the size that a compressed value states. The error is [ErrCorrupt] if the
// value is too short for that size.
func DecompressedSize(block []byte) (int, error) {
	size, err := snappy.DecodedLen(block)
	if err != nil || size/maxCompressionRatio > len(block) {
		return 0, fmt.Errorf("%w: compressed value of %d bytes states an invalid size", ErrCorrupt, len(block))
	}
	return size, nil
}

// hasHeader reports whether a stored value is long enough for its header.
func hasHeader(stored []byte) bool {
	if len(stored) >= leasedSize {
		return true
	}
	return len(stored) >= versionSize && binary.BigEndian.Uint64(stored)&leasedBit == 0
}
