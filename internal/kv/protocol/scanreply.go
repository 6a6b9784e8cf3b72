package protocol

import (
	"bytes"
	"encoding/binary"
	"math"
	"math/bits"
	"sync"

	"github.com/vmihailenco/msgpack/v5/msgpcode"

	"github.com/skiffdb/skiff/internal/base/msgpackutil"
)

// A scan returns thousands of pairs, and the generic msgpack encoder takes longer per pair than the
// state store takes to read it. So scan replies are encoded and decoded by hand. They are still
// valid msgpack.

// scanReplyHeader is the start of an encoded ScanReply: a map with the field Pairs. The array's
// length follows in four bytes.
var scanReplyHeader = []byte{
	msgpcode.FixedMapLow | 1, msgpcode.FixedStrLow | 5, 'P', 'a', 'i', 'r', 's', msgpcode.Array32,
}

// scanReplyEnd is the field End with the value true. It follows the pairs.
var scanReplyEnd = []byte{msgpcode.FixedStrLow | 3, 'E', 'n', 'd', msgpcode.True}

// ScanWriter encodes a ScanReply.
type ScanWriter struct {
	encoded []byte
	pairs   uint32

	expiries []byte // ScanReply.Expiries
}

// scanBuffers pools the buffers of large replies, because zeroing new memory takes as long as
// sending it. Pool i has those for pages of largeScan<<i bytes, up to MaxScanBytes. A full page thus
// fills its buffer, and [ScanWriter.Bytes] need not copy it.
var scanBuffers [5]sync.Pool // of *[]byte

// largeScan is the smallest page size that uses a pooled buffer.
const largeScan = MaxScanBytes >> (len(scanBuffers) - 1)

// scanBuffer returns an empty buffer for a page of size bytes.
func scanBuffer(size int) []byte {
	if size < largeScan {
		return make([]byte, 0, scanCapacity(size))
	}

	pool := bits.Len(uint(size-1) / largeScan)
	if b, ok := scanBuffers[pool].Get().(*[]byte); ok {
		return *b
	}
	return make([]byte, 0, scanCapacity(largeScan<<pool))
}

// scanCapacity returns the buffer capacity for a page of size bytes. It adds a margin of 1/16 plus
// 4 KiB, because the last pair may exceed the page size.
func scanCapacity(size int) int { return size + size/16 + 4<<10 }

// NewScanWriter returns a writer for a page of size bytes. size must not exceed MaxScanBytes.
func NewScanWriter(size int) *ScanWriter {
	w := &ScanWriter{encoded: scanBuffer(size)}
	w.encoded = append(append(w.encoded, scanReplyHeader...), 0, 0, 0, 0) // Bytes fills in the array's length
	return w
}

// Add adds a pair. A nil value arrives as nil.
func (w *ScanWriter) Add(key, value []byte, version uint64) {
	w.pairs++
	w.encoded = append(w.encoded, msgpcode.FixedArrayLow|3) // key, value, version
	w.encoded = appendBytes(appendBytes(w.encoded, key), value)
	w.encoded = binary.BigEndian.AppendUint64(append(w.encoded, msgpcode.Uint64), version)
}

// SetExpiry sets the expiry of the last pair.
func (w *ScanWriter) SetExpiry(expiry int64) {
	if expiry != 0 {
		w.expiries = append(w.expiries, make([]byte, 8*int(w.pairs-1)-len(w.expiries))...)
		w.expiries = binary.BigEndian.AppendUint64(w.expiries, uint64(expiry))
	}
}

// End sets [ScanReply.End]. No pairs can be added afterwards.
func (w *ScanWriter) End() {
	w.encoded[0] = msgpcode.FixedMapLow | 2
	w.encoded = append(w.encoded, scanReplyEnd...)
}

// Pairs returns how many pairs were added.
func (w *ScanWriter) Pairs() int { return int(w.pairs) }

// Bytes returns the reply. No pairs can be added afterwards.
//
// While a reply waits to be sent, the memory budget counts its length, not its capacity. So a short
// reply is copied out of a large buffer.
func (w *ScanWriter) Bytes() []byte {
	binary.BigEndian.PutUint32(w.encoded[len(scanReplyHeader):], w.pairs)
	if w.expiries != nil {
		w.encoded[0]++
		w.encoded = appendBytes(appendFieldName(w.encoded, "Expiries"), w.expiries)
	}
	if 2*len(w.encoded) < cap(w.encoded) {
		defer ReuseScan(w.encoded)
		return bytes.Clone(w.encoded)
	}
	return w.encoded
}

// ReuseScan returns a reply's buffer to the pool. The reply must no longer be in use.
func ReuseScan(reply []byte) {
	for pool := range scanBuffers {
		if cap(reply) == scanCapacity(largeScan<<pool) {
			empty := reply[:0]
			scanBuffers[pool].Put(&empty)
		}
	}
}

// appendBytes appends b as a msgpack binary string, or as nil if b is nil.
func appendBytes(buf, b []byte) []byte {
	switch {
	case b == nil:
		return append(buf, msgpcode.Nil)
	case len(b) <= math.MaxUint8:
		buf = append(buf, msgpcode.Bin8, byte(len(b)))
	default:
		buf = binary.BigEndian.AppendUint32(append(buf, msgpcode.Bin32), uint32(len(b)))
	}
	return append(buf, b...)
}

// DecodeScan decodes a ScanReply. Its keys and values may alias b.
func DecodeScan(b []byte) (ScanReply, error) {
	fields, known := bytes.CutPrefix(b, scanReplyHeader[:1])
	end := len(b) > 0 && b[0] == msgpcode.FixedMapLow|2
	if end {
		fields, known = bytes.CutSuffix(b[1:], scanReplyEnd)
	}

	if pairs, ok := cutPairs(fields); known && ok {
		return ScanReply{Pairs: pairs, End: end}, nil
	}

	var reply ScanReply // encoded by another version, or malformed
	err := msgpackutil.Unmarshal(b, &reply)
	for i := range min(len(reply.Pairs), len(reply.Expiries)) {
		reply.Pairs[i].Expiry = int64(reply.Expiries[i])
	}
	return reply, err
}

// cutPairs is the fast path for the field Pairs. It accepts only the msgpack that [ScanWriter]
// produces: a fixed header, the number of pairs in 4 bytes, and an array of key, value and version
// per pair. It returns false for any other encoding.
func cutPairs(b []byte) ([]Pair, bool) {
	rest, ok := bytes.CutPrefix(b, scanReplyHeader[1:])
	if !ok || len(rest) < 4 {
		return nil, false
	}

	const versionSize = 1 + 8                   // type code and number
	const minPairSize = 1 + 1 + 1 + versionSize // array header, nil key, nil value, version
	count := int64(binary.BigEndian.Uint32(rest))
	rest = rest[4:]
	if count > int64(len(rest)/minPairSize) {
		return nil, false
	}

	pairs := make([]Pair, count)
	for i := range pairs {
		p := &pairs[i]
		if rest, ok = bytes.CutPrefix(rest, []byte{msgpcode.FixedArrayLow | 3}); !ok {
			return nil, false
		}
		if p.Key, rest, ok = cutBytes(rest); !ok {
			return nil, false
		}
		if p.Value, rest, ok = cutBytes(rest); !ok {
			return nil, false
		}
		if len(rest) < versionSize || rest[0] != msgpcode.Uint64 {
			return nil, false
		}
		p.Version = binary.BigEndian.Uint64(rest[1:])
		rest = rest[versionSize:]
	}
	return pairs, len(rest) == 0
}

// cutBytes splits a msgpack binary string or nil off the start of buf. The header is a type code,
// followed by the length in 1 or 4 bytes. b aliases buf.
func cutBytes(buf []byte) (b, rest []byte, ok bool) {
	var length, headerSize int
	switch {
	case len(buf) > 0 && buf[0] == msgpcode.Nil:
		return nil, buf[1:], true
	case len(buf) >= 2 && buf[0] == msgpcode.Bin8:
		length = int(buf[1])
		headerSize = 2
	case len(buf) >= 5 && buf[0] == msgpcode.Bin32:
		length = int(binary.BigEndian.Uint32(buf[1:]))
		headerSize = 5
	default:
		return nil, nil, false
	}

	if length < 0 || length > len(buf)-headerSize {
		return nil, nil, false
	}
	end := headerSize + length
	return buf[headerSize:end:end], buf[end:], true
}
