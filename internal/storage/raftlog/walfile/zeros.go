package walfile

import "github.com/hashicorp/raft-wal/types"

const (
	// maxZerosAhead bounds the zeros that one batch writes, in bytes. It lasts for about 600 small puts.
	maxZerosAhead = 256 << 10
	// maxSmallBatch is the largest batch that writes zeros. For larger ones, writing each block twice
	// costs more than the flush that it saves.
	maxSmallBatch = maxZerosAhead / 8
	// zeroPage is the size of one write of zeros. After larger writes, Linux caches larger pages, and
	// counts a whole one as written for each later batch.
	zeroPage = 4 << 10
)

// zeroingFile is a preallocated segment that writes zeros ahead of the log's end. Only one goroutine
// may write to it at a time.
//
// The first write to a preallocated block changes the file's metadata. Its sync then commits the file
// system's journal, which flushes the device a second time. Overwriting zeros changes no metadata.
//
// Invariant: the zeros change neither the file's size nor valid content. raft-wal only appends, so
// nothing valid follows a write.
type zeroingFile struct {
	types.WritableFile
	size       int64 // the preallocated bytes
	zeroedTo   int64 // the offset at which the last zeros end
	smallBytes int64 // written by small batches since the last zeros
}

// WriteAt implements io.WriterAt.
func (f *zeroingFile) WriteAt(batch []byte, offset int64) (int, error) {
	n, err := f.WritableFile.WriteAt(batch, offset)
	if err != nil || n > maxSmallBatch {
		return n, err
	}
	f.smallBytes += int64(n)
	if end := offset + int64(n); end > f.zeroedTo {
		// The zeros double while small batches use them up: 8 KiB, 16 KiB, and so on. A lone small
		// batch between large ones writes about a page, so the large ones are not written twice.
		f.writeZeros(end, min(end+2*f.smallBytes, end+maxZerosAhead, f.size))
		f.smallBytes = 0
	}
	return n, nil
}

// writeZeros zeroes a range of offsets, and the rest of its last page. It gives up after an error:
// the zeros only save time, so a full disk must not fail a batch that fits.
func (f *zeroingFile) writeZeros(from, to int64) {
	for f.zeroedTo = from; f.zeroedTo < to; {
		size := min(zeroPage-f.zeroedTo%zeroPage, f.size-f.zeroedTo)
		if _, err := f.WritableFile.WriteAt(zeros[:size], f.zeroedTo); err != nil {
			return
		}
		f.zeroedTo += size
	}
}
