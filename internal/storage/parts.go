package storage

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"

	"github.com/golang/snappy"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// A backup reads the state store in parts, one request per part. Concatenated, the parts form a
// stream that Import can read.

// Part is a run of consecutive key-value pairs of a state store, encoded as one chunk of the export
// stream (see stream.go).
type Part struct {
	Packed []byte // snappy-compressed pairs; empty if there are no pairs
	Sum    uint32 // CRC-32C of Packed
	Pairs  uint64
	Keys   uint64 // how many of the pairs are user keys
	Last   []byte // the last internal key in the part; empty if this is the final part
}

// partSize is the target size of the uncompressed pairs in a part, in bytes. The last pair may
// exceed it.
const partSize = 1 << 20

// backupExcluded lists the system key prefixes that a backup omits, because only the original
// cluster can use them: sessions, member records, and the per-entry records for watches (skipped
// writes and previous values). Previous values can also contain deleted data.
var backupExcluded = [][]byte{prefixSessions, prefixAdmitted, prefixLocations, prefixNoEffect, prefixPrevious}

// Part returns about partSize bytes of pairs for a backup. after is Part.Last of the previous part,
// or nil for the first part. Part omits the keys that only the original cluster can use
// (backupExcluded), and the record of the latest Raft snapshot, which describes one node's disk.
func (v *Snapshot) Part(after []byte) (p Part, err error) {
	start := util.Range{}
	if len(after) > 0 {
		start.Start = append(bytes.Clone(after), 0) // the smallest key that is greater
	}
	it := v.newIterator(&start, noCacheFill)
	defer it.Release()

	content := make([]byte, 0, partSize+partSize/8)
	for ok := it.Next(); ok; ok = it.Next() {
		if !skipExcluded(it) {
			break
		}
		if bytes.Equal(it.key, keyMarker) {
			continue
		}
		if len(content) >= partSize {
			break
		}

		content = appendBytes(appendBytes(content, it.key), it.value)
		p.Pairs++
		p.Last = append(p.Last[:0], it.key...) // copy: Next overwrites it.key
		if keyspace.Users.Has(it.key) {
			p.Keys++
		}
	}

	if err := it.Error(); err != nil {
		return Part{}, fmt.Errorf("export state: %w", err)
	}

	if len(content) < partSize {
		p.Last = nil // the keys ran out, so this is the final part
	}
	if len(content) > 0 {
		p.Packed = snappy.Encode(nil, content)
		p.Sum = crc32.Checksum(p.Packed, castagnoli)
	}
	return p, nil
}

// skipExcluded moves the iterator past keys in backupExcluded. It returns false if no keys remain.
func skipExcluded(it *Iterator) bool {
	for keyspace.IsSystem(it.key) {
		i := slices.IndexFunc(backupExcluded, func(prefix []byte) bool { return bytes.HasPrefix(it.key, prefix) })
		if i < 0 {
			return true
		}
		if !it.Seek(util.BytesPrefix(backupExcluded[i]).Limit) {
			return false
		}
	}
	return true
}

// WriteParts writes an export stream to w, with one chunk per part. next fetches a part, like
// [Snapshot.Part]: its argument is the last key of the previous part, or nil for the first part.
func WriteParts(w io.Writer, next func(after []byte) (Part, error)) error {
	out := chunkWriter{w: w}
	var pairs uint64
	for after := []byte(nil); ; {
		p, err := next(after)
		if err != nil {
			return err
		}

		noProgress := len(p.Last) > 0 && bytes.Compare(p.Last, after) <= 0
		if crc32.Checksum(p.Packed, castagnoli) != p.Sum || noProgress {
			return fmt.Errorf("%w: received an invalid part of the state", ErrCorrupt)
		}

		if len(p.Packed) > 0 {
			if err := out.writePacked(p.Packed, p.Sum); err != nil {
				return err
			}
		}

		pairs += p.Pairs
		after = p.Last
		if len(after) == 0 {
			return out.end(pairs)
		}
	}
}

// StreamReader reads the pairs of an export stream without importing them into a store.
type StreamReader struct {
	in    chunkReader
	pairs uint64 // read so far; in.pairs is the total that the stream's trailer states
}

// NewStreamReader returns a reader for a stream that Export or WriteParts has written.
func NewStreamReader(r io.Reader) *StreamReader { return &StreamReader{in: chunkReader{r: r}} }

// Next calls fn with each key and value of the next chunk, as stored. It returns io.EOF after the
// last chunk of a complete stream. fn must not keep its arguments.
func (s *StreamReader) Next(fn func(key, value []byte) error) error {
	content, err := s.in.next()
	if errors.Is(err, io.EOF) && s.in.pairs != s.pairs {
		return fmt.Errorf("%w: %d pairs received of %d", ErrCorrupt, s.pairs, s.in.pairs)
	}
	if err != nil {
		return err
	}

	pairs, err := eachPair(content, fn)
	s.pairs += pairs
	return err
}
