package cli

import (
	"encoding/hex"

	"github.com/skiffdb/skiff/internal/addon/records"
)

// appendHex appends key, tab and value in hexadecimal.
func appendHex(dst []byte, r records.Record) []byte {
	dst = hex.AppendEncode(dst, r.Key)
	if !r.KeyOnly {
		dst = hex.AppendEncode(append(dst, '\t'), r.Value)
	}
	return dst
}

// appendRaw appends key, tab and value without escaping.
func appendRaw(dst []byte, r records.Record) []byte {
	dst = append(dst, r.Key...)
	if !r.KeyOnly {
		dst = append(append(dst, '\t'), r.Value...)
	}
	return dst
}
