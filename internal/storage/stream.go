package storage

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/golang/snappy"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"
)

// The export stream of a state store is a sequence of chunks. Each chunk is preceded by its length
// and CRC-32C (both uint32, big-endian). The last chunk has length 0, and is followed by the total
// number of pairs (uint64). A chunk is a snappy block of pairs: keys and values as stored, each
// preceded by its length as a uvarint.

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// maxChunk limits the uncompressed size of a chunk, and thus the memory that a peer can make this
// node allocate. A pair is never split, so a chunk can exceed the requested size by one pair.
const maxChunk = 64 << 20

// noCacheFill keeps a scan of the whole store from evicting the block cache.
var noCacheFill = &opt.ReadOptions{DontFillCache: true}

// Export writes the snapshot's content in chunks of about chunkSize bytes. It omits the [Marker],
// this node's record of its latest Raft snapshot. It needs memory for about two chunks.
func (v *Snapshot) Export(w io.Writer, chunkSize int) error {
	it := v.newIterator(&util.Range{}, noCacheFill)
	defer it.Release()

	out := chunkWriter{w: w}
	var chunk []byte
	var pairs uint64
	for it.Next() {
		key, value := it.key, it.value
		if bytes.Equal(key, keyMarker) {
			continue
		}
		chunk = appendBytes(appendBytes(chunk, key), value)
		pairs++
		if len(chunk) >= chunkSize {
			if err := out.write(chunk); err != nil {
				return err
			}
			chunk = chunk[:0]
		}
	}
	if err := it.Error(); err != nil {
		return fmt.Errorf("export state: %w", err)
	}

	if len(chunk) > 0 {
		if err := out.write(chunk); err != nil {
			return err
		}
	}
	return out.end(pairs)
}

// chunkWriter writes the chunks of a stream.
type chunkWriter struct {
	w      io.Writer
	packed []byte // scratch buffer
}

// write compresses content, and writes it as one chunk.
func (c *chunkWriter) write(content []byte) error {
	c.packed = snappy.Encode(c.packed[:cap(c.packed)], content)
	return c.writePacked(c.packed, crc32.Checksum(c.packed, castagnoli))
}

// writePacked writes a chunk that is already compressed. sum is its CRC-32C.
func (c *chunkWriter) writePacked(packed []byte, sum uint32) error {
	head := binary.BigEndian.AppendUint32(nil, uint32(len(packed)))
	if _, err := c.w.Write(binary.BigEndian.AppendUint32(head, sum)); err != nil {
		return err
	}
	_, err := c.w.Write(packed)
	return err
}

// end writes the trailer: an empty chunk header, and the total number of pairs.
func (c *chunkWriter) end(pairs uint64) error {
	_, err := c.w.Write(binary.BigEndian.AppendUint64(make([]byte, streamChunkHeader), pairs))
	return err
}

// appendBytes appends b, preceded by its length as a uvarint.
func appendBytes(to, b []byte) []byte {
	return append(binary.AppendUvarint(to, uint64(len(b))), b...)
}

// Import creates a store in root from a stream that Export wrote, and records m as the store's
// latest Raft snapshot. The imported applied index must equal m.Applied. On success the store is
// complete and durable. After an error, the caller must remove the store.
//
// Import finally waits until no compaction is due. ctx only cuts that wait short, which is no error.
// To abort the import, make r fail.
func Import(ctx context.Context, root Root, name string, o *opt.Options, r io.Reader, m Marker) (*Store, error) {
	s, err := Open(root, name, o)
	if err != nil {
		return nil, err
	}

	err = s.importPairs(r)
	if err == nil {
		err = s.checkMarker(m)
	}
	if err == nil {
		s.settle(ctx)
		err = s.Mark(m)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("import state: %w", s.failure.withCause(err)), s.Close())
	}
	return s, nil
}

// checkMarker returns an error unless the imported state is at the applied index that m announces.
func (s *Store) checkMarker(m Marker) error {
	applied, err := s.Applied()
	if err != nil {
		return err
	}
	if applied.Index != m.Applied || m.Applied > m.Index {
		return fmt.Errorf("%w: received state is at index %d, but the sender announced %d",
			ErrCorrupt, applied.Index, m.Applied)
	}
	return nil
}

// importPairs writes the received pairs in one goleveldb transaction, which bypasses the journal
// and writes tables directly.
func (s *Store) importPairs(r io.Reader) error {
	tr, err := s.db.OpenTransaction()
	if err != nil {
		return err
	}
	defer tr.Discard()

	var pairs uint64
	in := chunkReader{r: r}
	for {
		content, err := in.next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}

		n, err := eachPair(content, func(key, value []byte) error { return tr.Put(key, value, nil) })
		if err != nil {
			return err
		}
		pairs += n
	}

	if in.pairs != pairs {
		return fmt.Errorf("%w: %d pairs received of %d", ErrCorrupt, pairs, in.pairs)
	}
	return tr.Commit()
}

// streamChunkHeader is the length of a chunk's header.
const streamChunkHeader = 4 + 4 // length, CRC-32C

// chunkReader reads and verifies the chunks of a stream.
type chunkReader struct {
	r       io.Reader
	packed  bytes.Buffer
	content []byte // scratch buffer

	pairs uint64 // the number of pairs, from the stream's trailer
}

// next returns the content of the next chunk, which is valid until the next call, or io.EOF at the
// end of a complete stream. It allocates memory as bytes arrive, not for the announced length.
func (c *chunkReader) next() ([]byte, error) {
	var head [streamChunkHeader]byte
	if _, err := io.ReadFull(c.r, head[:]); err != nil {
		return nil, fmt.Errorf("chunk header: %w", noEOF(err))
	}

	length := binary.BigEndian.Uint32(head[:])
	sum := binary.BigEndian.Uint32(head[4:])
	switch {
	case length == 0 && sum == 0: // the stream's trailer
		return nil, c.end()
	case length == 0 || length > uint32(snappy.MaxEncodedLen(maxChunk)):
		return nil, fmt.Errorf("%w: chunk of %d bytes", ErrCorrupt, length)
	}

	c.packed.Reset()
	if _, err := io.CopyN(&c.packed, c.r, int64(length)); err != nil {
		return nil, fmt.Errorf("chunk: %w", noEOF(err))
	}
	if crc32.Checksum(c.packed.Bytes(), castagnoli) != sum {
		return nil, fmt.Errorf("%w: checksum mismatch in a received chunk", ErrCorrupt)
	}
	return c.unpack()
}

// unpack decompresses the chunk in c.packed. It rejects an implausible size before allocating.
func (c *chunkReader) unpack() ([]byte, error) {
	size, err := snappy.DecodedLen(c.packed.Bytes())
	if err == nil && size > min(maxChunk, maxCompressionRatio*c.packed.Len()) {
		err = fmt.Errorf("implausible decoded size of %d bytes for %d compressed bytes", size, c.packed.Len())
	}
	if err == nil {
		c.content, err = snappy.Decode(c.content[:cap(c.content)], c.packed.Bytes())
	}
	if err != nil {
		return nil, fmt.Errorf("%w: received chunk: %w", ErrCorrupt, err)
	}
	return c.content, nil
}

// maxCompressionRatio is snappy's highest compression ratio: a 3-byte element encodes a copy of 64
// bytes.
const maxCompressionRatio = 22

// end reads the number of pairs from the stream's trailer, and returns io.EOF on success.
func (c *chunkReader) end() error {
	var pairs [8]byte
	if _, err := io.ReadFull(c.r, pairs[:]); err != nil {
		return fmt.Errorf("end of stream: %w", noEOF(err))
	}
	c.pairs = binary.BigEndian.Uint64(pairs[:])
	return io.EOF
}

// noEOF converts io.EOF to io.ErrUnexpectedEOF.
func noEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// eachPair calls fn with each pair in the content of a chunk, and returns their number.
func eachPair(b []byte, fn func(key, value []byte) error) (pairs uint64, err error) {
	for len(b) > 0 {
		var key, value []byte
		var ok bool
		if key, b, ok = cutBytes(b); ok {
			value, b, ok = cutBytes(b)
		}
		if !ok {
			return pairs, fmt.Errorf("%w: received chunk does not decode", ErrCorrupt)
		}

		if err := fn(key, value); err != nil {
			return pairs, err
		}
		pairs++
	}
	return pairs, nil
}

// cutBytes is the inverse of appendBytes: it splits a length-prefixed byte string off the start of
// b.
func cutBytes(b []byte) (head, tail []byte, ok bool) {
	n, width := binary.Uvarint(b)
	if width <= 0 || n > uint64(len(b)-width) {
		return nil, nil, false
	}
	b = b[width:]
	return b[:n], b[n:], true
}
