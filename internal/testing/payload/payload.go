// Package payload generates values for tests. Crash tests need several kinds: random bytes never
// resemble the framing of a file or an unwritten sector, but real values do.
package payload

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"math/rand/v2"
	"time"

	"github.com/syndtr/goleveldb/leveldb/journal"
)

// Incompressible returns size bytes of printable text that snappy cannot shrink, always the same for
// one size. The leader compresses large values, so repeated bytes would put no load on the log, the
// disks or the network.
func Incompressible(size int) []byte {
	value := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(value) // never fails
	for i, b := range value {
		value[i] = '0' + b%64
	}
	return value
}

// Kind is a kind of value.
type Kind struct {
	Name string
	// New returns a value of size bytes.
	New func(r *rand.Rand, size int) []byte
}

// Kinds returns all kinds of values.
func Kinds() []Kind {
	return []Kind{
		{"noise", repeat(func(r *rand.Rand, b []byte) []byte {
			return binary.LittleEndian.AppendUint64(b, r.Uint64())
		})},
		{"zeros", func(_ *rand.Rand, size int) []byte { return make([]byte, size) }},
		{"small uint64s", repeat(func(r *rand.Rand, b []byte) []byte {
			return binary.LittleEndian.AppendUint64(b, r.Uint64N(5))
		})},
		{"small int32s", repeat(func(r *rand.Rand, b []byte) []byte {
			return binary.LittleEndian.AppendUint32(b, uint32(r.IntN(5)-1))
		})},
		{"a log segment", repeat(appendBatches)},
		{"a goleveldb journal", repeat(appendJournalRecord)},
	}
}

// Any returns a value of size bytes. The seed determines its kind and its content.
func Any(seed uint64, size int) []byte {
	r, kinds := rand.New(rand.NewPCG(seed, 0)), Kinds()
	return kinds[r.IntN(len(kinds))].New(r, size)
}

// repeat returns a generator that appends pieces until the value is complete. The first piece has a
// random alignment, since a test cannot choose a value's offset in a file.
func repeat(appendPiece func(*rand.Rand, []byte) []byte) func(*rand.Rand, int) []byte {
	return func(r *rand.Rand, size int) []byte {
		value := make([]byte, r.IntN(8), size+8)
		for len(value) < size {
			value = appendPiece(r, value)
		}
		return value[:size]
	}
}

// appendBatches appends valid batches of a Raft log, as in docs/internals/formats.md. No test's own
// log has their indexes, which recovery could not tell from corruption.
func appendBatches(r *rand.Rand, b []byte) []byte {
	const firstIndex, term, entryFrame, commitFrame = 1 << 40, 1, 1, 3
	frameHeader := func(kind, argument uint32) []byte {
		return binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(nil, kind), argument)
	}

	for i := range uint64(4) {
		data := bytes.Repeat([]byte{'x'}, r.IntN(64))
		entry := append(binary.AppendUvarint(nil, firstIndex+i), term, 0 /* type */, byte(len(data)))
		entry = append(append(entry, data...), 0 /* no extensions */)
		entry, _ = time.Time{}.AppendBinary(entry) // never fails in UTC

		frame := append(frameHeader(entryFrame, uint32(len(entry))), entry...)
		frame = append(frame, make([]byte, (8-len(frame)%8)%8)...)
		b = append(append(b, frame...),
			frameHeader(commitFrame, crc32.Checksum(frame, crc32.MakeTable(crc32.Castagnoli)))...)
	}
	return b
}

func appendJournalRecord(r *rand.Rand, b []byte) []byte {
	file := bytes.NewBuffer(b) // never fails
	w := journal.NewWriter(file)
	record, _ := w.Next()
	_, _ = record.Write(bytes.Repeat([]byte{'x'}, r.IntN(512)))
	_ = w.Close()
	return file.Bytes()
}
