package storage

import "encoding/binary"

// EncodeValue returns the stored form of a value: its version, followed by the value.
func EncodeValue(value []byte, version uint64) []byte {
	return append(binary.BigEndian.AppendUint64(make([]byte, 0, versionSize+len(value)), version), value...)
}

// DecodeValue is the inverse of EncodeValue. The value aliases stored.
func DecodeValue(stored []byte) (value []byte, version uint64) {
	return stored[versionSize:], binary.BigEndian.Uint64(stored)
}
