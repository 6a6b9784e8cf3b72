package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/golang/snappy"
	ldberrors "github.com/syndtr/goleveldb/leveldb/errors"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// goleveldb verifies neither a table's footer, which has no checksum, nor its filter blocks. This
// file verifies both. For the layout, see goleveldb's table package.
const (
	tableFooter      = 48      // bytes: the handles of the metaindex and the index, and a magic number
	blockTrailer     = 5       // type, CRC-32C
	maxMetaindexSize = 1 << 20 // bytes; a larger metaindex block counts as corrupt
	maxBlockSize     = 1 << 30 // the same for other blocks
)

// blockHandle is the position of a block in a table file. length excludes the trailer.
type blockHandle struct{ offset, length uint64 }

// cutHandle decodes a block handle from the start of b, and checks that the block lies within a
// file of size bytes.
func cutHandle(b []byte, size int64) (h blockHandle, rest []byte, err error) {
	for _, v := range []*uint64{&h.offset, &h.length} {
		n := 0
		*v, n = binary.Uvarint(b)
		if n <= 0 || *v > uint64(size) {
			return h, nil, errors.New("bad block handle")
		}
		b = b[n:]
	}

	if h.offset+h.length+blockTrailer > uint64(size) {
		return h, nil, errors.New("block handle outside the file")
	}
	return h, b, nil
}

// readFooter verifies and returns both block handles in a table's footer.
// goleveldb would allocate whatever length a corrupt handle specifies.
func readFooter(r io.ReaderAt, size int64) (metaindex, index blockHandle, err error) {
	footer := make([]byte, tableFooter)
	if size < tableFooter {
		return metaindex, index, fmt.Errorf("table of %d bytes", size)
	}
	if _, err := r.ReadAt(footer, size-tableFooter); err != nil && !errors.Is(err, io.EOF) {
		return metaindex, index, err
	}

	metaindex, rest, err := cutHandle(footer, size)
	if err == nil {
		index, _, err = cutHandle(rest, size)
	}
	if err != nil {
		return metaindex, index, fmt.Errorf("table footer: %w", err)
	}
	return metaindex, index, nil
}

// checkFooter verifies the footer of a table before goleveldb reads it.
func checkFooter(r storage.Reader, fd storage.FileDesc) error {
	size, err := r.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}

	switch _, _, err := readFooter(r, size); {
	case errs.FromOS(err): // not ErrCorrupted, after which goleveldb never retries a compaction
		return err
	case err != nil:
		return ldberrors.NewErrCorrupted(fd, err)
	}

	_, err = r.Seek(0, io.SeekStart)
	return err
}

// indexSize estimates how many bytes a table's index and filter take in the block cache. It does not
// verify them: the table's readers will report any damage.
func indexSize(r storage.Reader) int64 {
	const maxSnappyRatio = 22 // 3 bytes encode a copy of at most 64

	size, _ := r.Seek(0, io.SeekEnd) // readFooter refuses a size of 0
	metaindex, index, err := readFooter(r, size)
	if err != nil {
		return 0
	}

	var start [binary.MaxVarintLen32]byte // the decoded length, or 0 if the block is not compressed
	_, _ = r.ReadAt(start[:], int64(index.offset))
	decoded, _ := binary.Uvarint(start[:])
	total := min(max(index.length, decoded), maxSnappyRatio*index.length)

	content, _ := readBlock(r, metaindex, maxMetaindexSize)
	err = eachEntry(content, func(_ string, value []byte) error {
		filter, _, err := cutHandle(value, size)
		total += filter.length
		return err
	})
	if err != nil {
		return 0
	}
	return int64(total)
}

// verifyFilters verifies the filter blocks of a table, which its metaindex block lists under keys
// that start with "filter.". goleveldb ignores corrupt filters.
func verifyFilters(r io.ReaderAt, fd storage.FileDesc, size int64) error {
	metaindex, _, err := readFooter(r, size)
	var content []byte
	if err == nil {
		content, err = readBlock(r, metaindex, maxMetaindexSize)
	}

	if err == nil {
		err = eachEntry(content, func(key string, value []byte) error {
			if !strings.HasPrefix(key, "filter.") {
				return nil
			}
			filter, _, err := cutHandle(value, size)
			if err != nil {
				return err
			}
			return verifyBlock(r, filter)
		})
	}
	if err != nil {
		return ldberrors.NewErrCorrupted(fd, err)
	}
	return nil
}

// verifyBlock verifies the checksum of a block, with constant memory.
func verifyBlock(r io.ReaderAt, h blockHandle) error {
	var sum util.CRC
	var trailer [blockTrailer]byte
	buf := make([]byte, min(h.length, 64<<10))

	for from, end := h.offset, h.offset+h.length; from < end; {
		piece := buf[:min(uint64(len(buf)), end-from)]
		if _, err := r.ReadAt(piece, int64(from)); err != nil {
			return err
		}
		sum = sum.Update(piece)
		from += uint64(len(piece))
	}

	if _, err := r.ReadAt(trailer[:], int64(h.offset+h.length)); err != nil {
		return err
	}
	return checkTrailer(h, sum, trailer[:])
}

// checkTrailer compares the checksum of a block's content with the one in its trailer.
func checkTrailer(h blockHandle, sum util.CRC, trailer []byte) error {
	// The trailer is the block's type, which the checksum covers too, followed by the checksum.
	if sum.Update(trailer[:1]).Value() != binary.LittleEndian.Uint32(trailer[1:]) {
		return fmt.Errorf("checksum mismatch in the block at offset %d", h.offset)
	}
	return nil
}

// dataBlocks returns the positions of a table's data blocks, in ascending order.
func dataBlocks(r io.ReaderAt, size int64) (blocks []blockHandle, err error) {
	_, index, err := readFooter(r, size)
	if err != nil {
		return nil, err
	}

	content, err := readBlock(r, index, maxBlockSize)
	if err != nil {
		return nil, err
	}

	err = eachEntry(content, func(_ string, value []byte) error {
		h, _, err := cutHandle(value, size)
		blocks = append(blocks, h)
		return err
	})
	return blocks, err
}

// readBlock verifies a block of at most maxSize bytes, and returns its decompressed content.
func readBlock(r io.ReaderAt, h blockHandle, maxSize int) ([]byte, error) {
	if h.length > uint64(maxSize) {
		return nil, fmt.Errorf("block of %d bytes", h.length)
	}

	data := make([]byte, h.length+blockTrailer)
	if _, err := r.ReadAt(data, int64(h.offset)); err != nil {
		return nil, err
	}
	if err := checkTrailer(h, util.NewCRC(data[:h.length]), data[h.length:]); err != nil {
		return nil, err
	}

	content := data[:h.length]
	compressed := data[h.length] == 1 // the trailer's first byte is the type; 1 means snappy
	if !compressed {
		return content, nil
	}
	if n, err := snappy.DecodedLen(content); err == nil && n > maxSize {
		return nil, fmt.Errorf("block of %d bytes", n)
	}
	return snappy.Decode(nil, content)
}

// eachEntry calls fn with the entries of a table block. The block ends with its restart points and
// their count, 4 bytes each, which a sequential scan does not need. Each entry starts with three
// lengths.
func eachEntry(b []byte, fn func(key string, value []byte) error) error {
	bad := errors.New("block does not decode")
	if len(b) < 4 {
		return bad
	}
	restarts := uint64(binary.LittleEndian.Uint32(b[len(b)-4:]))
	if 4*(restarts+1) > uint64(len(b)) {
		return bad
	}
	b = b[:uint64(len(b))-4*(restarts+1)]

	for key := ""; len(b) > 0; {
		var lengths [3]uint64
		for i := range lengths {
			v, width := binary.Uvarint(b)
			if width <= 0 {
				return bad
			}
			lengths[i] = v
			b = b[width:]
		}

		shared := lengths[0]   // bytes that the key has in common with the previous key
		unshared := lengths[1] // bytes in the rest of the key
		valueLen := lengths[2]
		if shared > uint64(len(key)) || unshared > uint64(len(b)) || valueLen > uint64(len(b))-unshared {
			return bad
		}

		key = key[:shared] + string(b[:unshared])
		if err := fn(key, b[unshared:unshared+valueLen]); err != nil {
			return err
		}
		b = b[unshared+valueLen:]
	}
	return nil
}
