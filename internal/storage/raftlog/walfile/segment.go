package walfile

import (
	"bufio"
	"encoding/binary"
	"errors"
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
	baseIndexAt   = 8 // the offset of the first entry's index in the segment's header
	frameHeader   = 8

	frameEntry  = 1
	frameIndex  = 2
	frameCommit = 3
)

// toEndOfFile is a length for io.NewSectionReader that exceeds every file.
const toEndOfFile = 1 << 62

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

	end, _, err := validPrefix(f)
	if err != nil {
		return err
	}
	if _, err := io.CopyBuffer(io.NewOffsetWriter(f, 0), io.NewSectionReader(f, 0, end),
		make([]byte, 1<<20)); err != nil {
		return err
	}
	return errors.Join(fsync.File(f), datadir.SyncDir(filepath.Dir(file)))
}

// parseFrameHeader returns the kind of the frame that b begins with, and the length of its payload
// or, in a commit frame, the CRC. The kind is 0 if b is too short.
func parseFrameHeader(b []byte) (kind, lengthOrCRC uint32) {
	if len(b) < frameHeader {
		return 0, 0
	}
	return binary.LittleEndian.Uint32(b), binary.LittleEndian.Uint32(b[4:])
}

// frameSize returns the bytes of a frame with a payload of the given length.
func frameSize(length uint32) int64 {
	return frameHeader + (int64(length)+frameHeader-1)/frameHeader*frameHeader
}

// validPrefix returns the offset after the last batch that precedes any torn or corrupt data, and
// the number of entries before that offset.
//
// A stored batch may be empty: a word of a torn value that was taken for one, with valid batches
// after it.
func validPrefix(f io.ReaderAt) (end int64, entries uint64, err error) {
	r := bufio.NewReaderSize(io.NewSectionReader(f, 0, toEndOfFile), 64<<10)
	var header [segmentHeader]byte
	_, err = io.ReadFull(r, header[:])
	sum := crc32.New(castagnoli)
	sum.Write(header[:])
	base := binary.LittleEndian.Uint64(header[baseIndexAt:])

	for offset, next := int64(segmentHeader), base; err == nil; {
		var head []byte
		if head, err = r.Peek(frameHeader + binary.MaxVarintLen64); err != nil && !errors.Is(err, io.EOF) {
			break
		}

		kind, lengthOrCRC := parseFrameHeader(head)
		isNextEntry := kind == frameEntry && entryIndex(head[frameHeader:]) == next
		if isNextEntry {
			next++
		}

		switch {
		case isNextEntry || kind == frameIndex:
			size := frameSize(lengthOrCRC)
			_, err = io.CopyN(sum, r, size)
			offset += size
		case kind == frameCommit && lengthOrCRC == sum.Sum32():
			_, err = r.Discard(frameHeader)
			offset += frameHeader
			end, entries = offset, next-base
			sum.Reset()
		default:
			return end, entries, nil
		}
	}

	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = nil
	}
	return end, entries, err
}
