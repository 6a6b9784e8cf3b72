package storage

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/syndtr/goleveldb/leveldb/util"
)

// The layout of journal (write-ahead log) and manifest files, see goleveldb's journal package. A
// file is a sequence of blocks that contain chunks. A chunk's header is its CRC-32C, length and
// type.
const (
	chunkBlock  = 32 << 10
	chunkHeader = 7
	sectorSize  = 512

	chunkLengthOffset = 4 // in the header, after the CRC
	chunkTypeOffset   = 6 // the header's last byte
)

// Chunk types. A record is either one full chunk, or a first chunk, middle chunks and a last chunk.
const (
	fullChunk = iota + 1
	firstChunk
	middleChunk
	lastChunk
)

// chunksEnd returns the offset after the last intact record of a journal or manifest. problem
// describes why reading stopped there; it is nil if the whole file is intact. torn reports whether
// a crash during the last write explains the problem, in which case the rest of the file was never
// durable. goleveldb itself skips unreadable records, and does not distinguish a torn write from
// corruption.
func chunksEnd(data []byte) (end int, torn bool, problem error) {
	inRecord := false
	for offset := 0; offset < len(data); {
		left := chunkBlock - offset%chunkBlock
		if left < chunkHeader { // padding at the end of a block
			offset += left
			continue
		}

		if allZero(data[min(len(data), offset+chunkTypeOffset):]) { // no type, and nothing after it
			return end, true, fmt.Errorf("torn at offset %d", offset)
		}
		if firstSectorUnwritten(data, offset) {
			return end, true, fmt.Errorf("torn at offset %d: the record's first sector is missing", offset)
		}

		restOfBlock := data[offset:min(len(data), offset+left)]
		inLastBlock := len(data)-offset <= left
		size, torn, err := nextChunk(restOfBlock, offset, inLastBlock)
		if err != nil {
			return end, torn, err
		}

		kind := data[offset+chunkTypeOffset]
		// A chunk must begin a record exactly if no record is open.
		if begins := kind == fullChunk || kind == firstChunk; begins == inRecord {
			return end, false, fmt.Errorf("chunk of type %d at offset %d is out of sequence", kind, offset)
		}

		inRecord = kind == firstChunk || kind == middleChunk
		offset += size
		if !inRecord {
			end = offset
		}
	}

	if inRecord {
		return end, true, fmt.Errorf("torn at offset %d", end)
	}
	return end, false, nil
}

// nextChunk verifies the chunk at the start of rest, which is the remainder of a block, and returns
// the chunk's size. offset is the chunk's position in the file. torn means that a crash during the
// last write explains err, which is possible only at the end of the file.
func nextChunk(rest []byte, offset int, inLastBlock bool) (size int, torn bool, err error) {
	if len(rest) < chunkHeader {
		return 0, true, fmt.Errorf("torn at offset %d", offset)
	}

	size = chunkHeader + int(binary.LittleEndian.Uint16(rest[chunkLengthOffset:]))
	kind := rest[chunkTypeOffset]
	switch {
	case kind < fullChunk || kind > lastChunk:
		return 0, false, fmt.Errorf("invalid chunk type %d at offset %d", kind, offset)
	case size <= len(rest) && checksumMatches(rest, size):
		return size, false, nil
	case size <= len(rest): // the chunk is complete, but its checksum is wrong
		torn = inLastBlock && allZero(rest[size:]) && hasZeroSector(rest[:size], offset)
		return 0, torn, fmt.Errorf("checksum mismatch in the chunk at offset %d", offset)
	case inLastBlock && hasValidPrefix(rest):
		return 0, false, fmt.Errorf("invalid length of the chunk at offset %d", offset)
	}
	// The chunk extends past its block. In the last block, the file may just have been cut off.
	return 0, inLastBlock, fmt.Errorf("torn at offset %d", offset)
}

// firstSectorUnwritten reports whether the record at offset is the file's last record, and its
// first sector is all zeros. A crash can cause that even if later sectors were written, because a
// disk may write sectors in any order.
func firstSectorUnwritten(data []byte, offset int) bool {
	sectorEnd := offset + max(chunkHeader, sectorSize-offset%sectorSize)
	if sectorEnd > len(data) || !allZero(data[offset:sectorEnd]) {
		return false
	}

	// The record's length is lost, so try every later offset as the start of another record.
	for at := sectorEnd; at+chunkHeader <= len(data); at++ {
		rest := data[at:min(len(data), at+chunkBlock-at%chunkBlock)]
		if len(rest) < chunkHeader || rest[chunkTypeOffset] != fullChunk && rest[chunkTypeOffset] != firstChunk {
			continue
		}
		size := chunkHeader + int(binary.LittleEndian.Uint16(rest[chunkLengthOffset:]))
		if size <= len(rest) && checksumMatches(rest, size) {
			return false // a valid record follows, so this is corruption and not a torn tail
		}
	}
	return true
}

// checksumMatches verifies the CRC of the chunk in chunk[:size], which covers the type and the
// data.
func checksumMatches(chunk []byte, size int) bool {
	return binary.LittleEndian.Uint32(chunk) == util.NewCRC(chunk[chunkTypeOffset:size]).Value()
}

// hasValidPrefix reports whether the checksum in a chunk's header matches some prefix of rest. If
// so, a chunk that seems to extend past the end of the file is complete, and only its length field
// is corrupt.
func hasValidPrefix(rest []byte) bool {
	var sum util.CRC
	for i := chunkTypeOffset; i < len(rest); i++ {
		sum = sum.Update(rest[i : i+1])
		if sum.Value() == binary.LittleEndian.Uint32(rest) {
			return true
		}
	}
	return false
}

// hasZeroSector reports whether a sector of the chunk, or the chunk's part of its last sector, is
// all zeros, which means that it was never written. offset is the chunk's position in the file.
func hasZeroSector(chunk []byte, offset int) bool {
	const minZeros = 16 // bytes; more zeros than a valid record ends with
	firstSectorStart := (sectorSize - offset%sectorSize) % sectorSize
	for at := firstSectorStart; at+minZeros <= len(chunk); at += sectorSize {
		if allZero(chunk[at:min(len(chunk), at+sectorSize)]) {
			return true
		}
	}
	return false
}

func allZero(b []byte) bool { return len(bytes.TrimLeft(b, "\x00")) == 0 }
