package walfile

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"hash"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"

	"github.com/skiffdb/skiff/internal/base/fsync"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// A segment consists of a header and frames, each a multiple of 8 bytes. A batch is the sequence of
// frames that one sync makes durable. Its last frame is a commit frame, which contains the CRC-32C
// of everything since the previous commit frame (see raft-wal's segment package).
const (
	segmentHeader = 32
	frameHeader   = 8

	frameEntry  = 1
	frameIndex  = 2
	frameCommit = 3
)

// toEndOfFile is a length for io.NewSectionReader that exceeds every file.
const toEndOfFile = 1 << 62

// VerifyTail detects corruption in a segment that raft-wal scans from its start to find the end of
// the log. A crash may leave a torn batch after the last complete batch. But if a complete batch
// follows the invalid data, the segment is corrupt, because a batch is written only after the
// previous batch is durable.
//
// VerifyTail cannot detect corruption in the last batch, or in the commit frame of the batch before
// it: a torn write looks the same.
func VerifyTail(file string) error {
	f, err := os.Open(file)
	if errors.Is(err, os.ErrNotExist) {
		return nil // OpenLog creates it
	}
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // nothing was written
	end, err := validPrefixLen(f)
	if err != nil {
		return err
	}
	batchFollows, err := containsBatch(io.NewSectionReader(f, end, toEndOfFile))
	if err == nil && batchFollows {
		err = damaged(file, "corrupt data at offset %d, followed by valid batches", end)
	}
	return err
}

// rewrite overwrites the valid batches of a segment with the same bytes, and syncs the file and its
// directory.
func rewrite(file string) (err error) {
	f, err := os.OpenFile(file, os.O_RDWR, 0)
	if errors.Is(err, os.ErrNotExist) {
		return nil // OpenLog creates it
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	end, err := validPrefixLen(f)
	if err != nil {
		return err
	}
	if _, err := io.CopyBuffer(io.NewOffsetWriter(f, 0), io.NewSectionReader(f, 0, end), make([]byte, 1<<20)); err != nil {
		return err
	}
	return errors.Join(fsync.File(f), datadir.SyncDir(filepath.Dir(file)))
}

// validPrefixLen returns the offset after the last batch that precedes any torn or corrupt data. A
// batch is a series of frames that ends with a commit frame, which holds the batch's CRC. A frame's
// header is its kind, followed by its length or, in a commit frame, the CRC.
func validPrefixLen(f io.ReaderAt) (end int64, err error) {
	sum := crc32.New(castagnoli)
	r := bufio.NewReaderSize(io.NewSectionReader(f, 0, toEndOfFile), 64<<10)
	offset, err := io.CopyN(sum, r, segmentHeader)
	for err == nil {
		var head [frameHeader]byte
		if _, err = io.ReadFull(r, head[:]); err != nil {
			break
		}
		offset += frameHeader
		switch kind := binary.LittleEndian.Uint32(head[:]); kind {
		case frameEntry, frameIndex:
			sum.Write(head[:])
			length := int64(binary.LittleEndian.Uint32(head[4:]))
			paddedLength := (length + frameHeader - 1) / frameHeader * frameHeader
			var n int64
			n, err = io.CopyN(sum, r, paddedLength)
			offset += n
		case frameCommit:
			if !commitMatches(sum, head[:]) {
				return end, nil
			}
			sum.Reset()
			end = offset
		default:
			return end, nil
		}
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = nil
	}
	return end, err
}

// commitMatches reports whether the CRC in the second half of a commit frame equals sum.
func commitMatches(sum hash.Hash32, commit []byte) bool {
	return binary.LittleEndian.Uint32(commit[4:]) == sum.Sum32()
}

var zeros [64 << 10]byte

// containsBatch reports whether r contains a complete batch of frames. The frame boundaries are
// unknown, so it looks for 8-byte words that resemble a commit frame. A batch is complete if the
// CRC in such a word matches the bytes since the previous such word.
func containsBatch(r io.Reader) (bool, error) {
	sum := crc32.New(castagnoli)
	sawCommit := false // a possible commit frame has been seen
	buf := make([]byte, len(zeros))
	for {
		n, err := io.ReadFull(r, buf)
		block := buf[:n-n%frameHeader]
		if bytes.Equal(block, zeros[:len(block)]) { // fast path for preallocated space
			sum.Write(block)
			block = nil
		}
		start := 0 // the first byte of block that is not in sum yet
		for at := 0; at < len(block); at += frameHeader {
			word := block[at : at+frameHeader]
			if binary.LittleEndian.Uint32(word) != frameCommit {
				continue
			}
			sum.Write(block[start:at])
			if sawCommit && commitMatches(sum, word) {
				return true, nil
			}
			sawCommit = true
			start = at + frameHeader
			sum.Reset()
		}
		sum.Write(block[min(start, len(block)):])
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return false, nil
		}
		if err != nil {
			return false, err
		}
	}
}
