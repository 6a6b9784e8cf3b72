package walfile

import (
	"bytes"
	"errors"
	"hash/crc32"
	"io"
	"path/filepath"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// A segment without an index consists of valid batches, remains, and zeros. The remains are what a
// crash has left of a torn batch, or everything from a corrupt batch on. A batch is written only
// after the previous one is durable, so remains with more than one batch mean corruption. A corrupt
// last batch looks like a torn one.
//
// Invariant: recovery does not depend on what the values contain. hasLaterBatch names the one
// exception.

// RecoverTail implements types.SegmentFiler. It returns an [ErrDamaged] if the segment is corrupt,
// and changes nothing on disk.
func (f filer) RecoverTail(info types.SegmentInfo) (_ types.SegmentWriter, err error) {
	name := segment.FileName(info)
	file, err := f.vfs.OpenWriter(f.dir, name)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			_ = file.Close() // nothing was written
		}
	}()

	end, entries, err := validPrefix(file)
	if err != nil {
		return nil, err
	}
	remains, err := readRemains(file, end)
	if err != nil {
		return nil, err
	}
	if hasLaterBatch(remains, info.BaseIndex+entries) {
		return nil, damaged(filepath.Join(f.dir, name), "corrupt data at offset %d, followed by valid batches", end)
	}

	tail := &recoveredFile{WritableFile: file, validEnd: end, remains: int64(len(remains)), scanning: true}
	defer func() { tail.scanning = false }()
	return segment.NewFiler(f.dir, singleFileFS{f.vfs, tail}).RecoverTail(info)
}

// singleFileFS passes a file that is already open to raft-wal.
type singleFileFS struct {
	types.VFS
	file types.WritableFile
}

func (fs singleFileFS) OpenWriter(string, string) (types.WritableFile, error) { return fs.file, nil }

// recoveredFile hides a segment's remains from raft-wal, and erases them before the first append.
type recoveredFile struct {
	types.WritableFile
	validEnd int64 // the offset of the remains
	remains  int64 // their size in bytes; 0 once they are erased
	scanning bool  // raft-wal is looking for the end of the log
}

// ReadAt implements io.ReaderAt. raft-wal's scan verifies at most the last batch that it finds, so
// it would accept remains that resemble two batches.
func (f *recoveredFile) ReadAt(b []byte, offset int64) (int, error) {
	if f.scanning && offset >= f.validEnd {
		return 0, io.EOF
	}
	return f.WritableFile.ReadAt(b, offset)
}

// WriteAt implements io.WriterAt. The erasure has its own sync. Otherwise a crash could keep the new
// batch together with the remains after it, and the next scan would read an old value as frames.
func (f *recoveredFile) WriteAt(b []byte, offset int64) (int, error) {
	if f.remains > 0 {
		if _, err := f.WritableFile.WriteAt(make([]byte, f.remains), f.validEnd); err != nil {
			return 0, err
		}
		if err := f.Sync(); err != nil {
			return 0, err
		}
		f.remains = 0
	}
	return f.WritableFile.WriteAt(b, offset)
}

var zeros [64 << 10]byte

// readRemains returns the content of f from an offset on, without the blocks of zeros at its end.
func readRemains(f io.ReaderAt, from int64) ([]byte, error) {
	end := from
	block := make([]byte, len(zeros))
	for offset := from; ; offset += int64(len(block)) {
		n, err := f.ReadAt(block, offset)
		if err != nil && !errors.Is(err, io.EOF) {
			return nil, err
		}

		if !bytes.Equal(block[:n], zeros[:n]) {
			end = offset + int64(n)
		}
		if n < len(block) {
			remains := make([]byte, end-from)
			_, err := io.ReadFull(io.NewSectionReader(f, from, end-from), remains)
			return remains, err
		}
	}
}

// minEntryFrame is the size of the frame of an empty entry.
const minEntryFrame = 32

// hasLaterBatch reports whether remains contain a batch after the invalid one, whose first entry
// has the index next. It takes linear time.
//
// Damage hides the frame boundaries, so the search also runs through the values of damaged entries.
// Those may contain copies of log segments, which their indexes give away. For example, if next is
// 100, an entry at offset 640 has an index from 100 to 120. Only a copy of another log with just
// those indexes cannot be told from corruption.
func hasLaterBatch(remains []byte, next uint64) bool {
	for start := 0; start < len(remains); {
		first, size := parseEntryFrame(remains[start:])
		if size == 0 || first < next || first > next+uint64(start/minEntryFrame) {
			start += frameHeader
			continue
		}

		size, last := skipBatchContent(remains[start:])
		end := start + size
		if kind, sum := parseFrameHeader(remains[end:]); kind == frameCommit {
			isValid := first > next && sum == crc32.Checksum(remains[start:end], castagnoli)
			if following, _ := parseEntryFrame(remains[end+frameHeader:]); isValid || following == last+1 {
				return true
			}
		}
		start = end
	}
	return false
}

// skipBatchContent returns the size of the entry frames that b begins with, and the index of the
// last entry. The size includes an index frame after them.
func skipBatchContent(b []byte) (size int, last uint64) {
	for index, n := parseEntryFrame(b); n > 0; index, n = parseEntryFrame(b[size:]) {
		size, last = size+n, index
	}

	if kind, length := parseFrameHeader(b[size:]); kind == frameIndex && frameSize(length) <= int64(len(b)-size) {
		// One flipped bit turns a commit frame into an index frame, whose length would skip batches.
		if kind, _ := parseFrameHeader(b[size+int(frameSize(length)):]); kind == frameCommit {
			size += int(frameSize(length))
		}
	}
	return size, last
}

// parseEntryFrame returns the log index and the size of the entry frame that b begins with. Both
// are 0 unless the entry's fields add up to the frame's length.
func parseEntryFrame(b []byte) (index uint64, size int) {
	var entry raft.Log
	kind, length := parseFrameHeader(b)
	if kind != frameEntry || frameSize(length) > int64(len(b)) ||
		decodeInPlace(b[frameHeader:][:length], &entry) != nil {
		return 0, 0
	}
	return entry.Index, int(frameSize(length))
}
