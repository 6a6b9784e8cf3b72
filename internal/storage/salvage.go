package storage

import (
	"bytes"
	"encoding/binary"
	"iter"

	"github.com/syndtr/goleveldb/leveldb/journal"
	"github.com/syndtr/goleveldb/leveldb/storage"
)

// salvageJournal returns a journal with all intact records of data, also those behind a corrupt
// one. It is for a database whose writes no Raft log restores. goleveldb would skip the rest of the
// corrupt record's block, which is up to 32 KiB.
//
// goleveldb deletes the journal after its recovery. So s.keepDamaged gets the file first, unless
// only its last write is torn.
func (s *crashSafeStorage) salvageJournal(fd storage.FileDesc, data []byte) ([]byte, error) {
	var intact bytes.Buffer
	w := journal.NewWriter(&intact)
	end, torn, problem := chunksEnd(data)
	damaged := problem != nil && !torn

	for offset, record := range validRecords(data) {
		if len(record) < batchHeader {
			continue
		}

		// A value or a stale disk block can contain a record of another journal. A true successor
		// has a close sequence number, since each lost write took more than one byte.
		seq := binary.LittleEndian.Uint64(record)
		if problem != nil && offset >= end {
			if seq+1 < s.nextSeq || seq > s.nextSeq+uint64(offset-end) {
				continue
			}
			damaged = true
		}

		s.nextSeq = seq + uint64(binary.LittleEndian.Uint32(record[8:]))
		if err := appendRecord(w, record); err != nil {
			return nil, err
		}
	}

	if damaged {
		if err := s.keepDamaged(fd, data); err != nil {
			return nil, err
		}
	}
	err := w.Flush()
	return intact.Bytes(), err
}

// validRecords returns each record of a journal whose chunks are all valid, with its offset. After
// an invalid chunk, it tries every later offset, because the chunk's length may be corrupt too.
func validRecords(data []byte) iter.Seq2[int, []byte] {
	return func(yield func(int, []byte) bool) {
		var record []byte
		start := -1 // of the record that lacks its last chunk; -1 if there is none

		for offset := 0; offset < len(data); {
			left := chunkBlock - offset%chunkBlock
			if left < chunkHeader { // padding at the end of a block
				offset += left
				continue
			}

			chunk := validChunk(data[offset:min(len(data), offset+left)])
			if chunk == nil {
				start = -1
				offset++
				continue
			}

			kind := chunk[chunkTypeOffset]
			if kind == fullChunk || kind == firstChunk {
				record, start = nil, offset
			}
			record = append(record, chunk[chunkHeader:]...)
			offset += len(chunk)

			if kind == fullChunk || kind == lastChunk {
				if start >= 0 && !yield(start, record) {
					return
				}
				start = -1
			}
		}
	}
}

// validChunk returns the chunk at the start of rest, which is the remainder of a block, or nil.
func validChunk(rest []byte) []byte {
	if len(rest) < chunkHeader || rest[chunkTypeOffset] < fullChunk || rest[chunkTypeOffset] > lastChunk {
		return nil
	}

	size := chunkHeader + int(binary.LittleEndian.Uint16(rest[chunkLengthOffset:]))
	if size > len(rest) || !checksumMatches(rest, size) {
		return nil
	}
	return rest[:size]
}
