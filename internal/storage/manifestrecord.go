package storage

import (
	"bytes"
	"encoding/binary"
	"iter"

	"github.com/syndtr/goleveldb/leveldb/journal"
)

// Field tags in manifest records, see goleveldb's session_record.go.
const (
	fieldComparer = iota + 1
	fieldJournal
	fieldNextFile
	fieldSequence
	fieldCompaction
	fieldRemoved
	fieldAdded
	_
	fieldFormerJournal
)

// replayManifest applies a manifest's records to tables. It returns the first sequence number that
// has not been flushed to a table. The first journal record must have this number. It returns 0 if
// the manifest has no sequence number.
func replayManifest(manifest []byte, tables *liveTables) (next uint64) {
	r := journal.NewReader(bytes.NewReader(manifest), nil /* dropper */, true /* strict */, true /* checksum */)
	for {
		from, err := r.Next()
		if err != nil {
			return next
		}
		var record bytes.Buffer
		if _, err := record.ReadFrom(from); err != nil {
			return next
		}
		tables.apply(record.Bytes())
		if sequence, ok := lastSequenceIn(record.Bytes()); ok {
			next = sequence + 1
		}
	}
}

// lastSequenceIn returns the "last sequence number" field of a manifest record, if the record has
// that field.
func lastSequenceIn(record []byte) (sequence uint64, found bool) {
	for f := range manifestFields(record) {
		if f.tag == fieldSequence {
			sequence, found = f.number, true
		}
	}
	return sequence, found
}

// manifestField is one field of a manifest record.
type manifestField struct {
	tag     uint64
	level   uint64 // of a table or a compaction
	number  uint64 // a file or sequence number
	size    uint64 // of an added table, in bytes
	encoded []byte // the whole field, as part of the record
}

// manifestFields returns the fields of a manifest record, in order.
func manifestFields(record []byte) iter.Seq[manifestField] {
	return func(yield func(manifestField) bool) {
		rest := record
		number := func() uint64 { // consumes a uvarint; an invalid one ends the record
			n, width := binary.Uvarint(rest)
			rest = rest[max(width, 0):]
			if width <= 0 {
				rest = nil
			}
			return n
		}
		skip := func() { // skips a length-prefixed byte string
			n := number()
			rest = rest[min(n, uint64(len(rest))):]
		}
		for len(rest) > 0 {
			start := rest
			f := manifestField{tag: number()}
			switch f.tag {
			case fieldComparer:
				skip()
			case fieldJournal, fieldNextFile, fieldFormerJournal, fieldSequence:
				f.number = number()
			case fieldCompaction:
				f.level = number()
				skip() // key
			case fieldRemoved: // a table
				f.level, f.number = number(), number()
			case fieldAdded: // a table
				f.level, f.number, f.size = number(), number(), number()
				skip() // smallest key
				skip() // largest key
			}
			f.encoded = start[:len(start)-len(rest)]
			if !yield(f) {
				return
			}
		}
	}
}
