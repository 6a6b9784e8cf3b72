package storage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"sync"

	"github.com/syndtr/goleveldb/leveldb/journal"
	"github.com/syndtr/goleveldb/leveldb/storage"
)

// journals tracks the journals that goleveldb has created and not yet removed. goleveldb writes
// only to the last journal. Full journals are synced lazily: a bulk load can fill and remove a
// journal every few milliseconds, and data that was flushed to tables need not reach the disk
// twice.
type journals struct {
	mu      sync.Mutex
	current *safeWriter   // the journal that goleveldb writes to
	full    []*safeWriter // closed by goleveldb, but neither synced nor removed; oldest first
}

func (j *journals) setCurrent(w *safeWriter) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.current = w
}

// deferClose keeps a journal open that goleveldb closes, until syncFull syncs it or discard drops
// it. It returns false, and does nothing, if w is still the current journal.
func (j *journals) deferClose(w *safeWriter) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.current == w {
		return false
	}
	j.full = append(j.full, w)
	return true
}

// syncFull syncs and closes all full journals, oldest first.
func (j *journals) syncFull() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	for len(j.full) > 0 {
		w := j.full[0]
		if err := errors.Join(w.sync(), w.Writer.Close()); err != nil {
			return err
		}
		j.full = j.full[1:]
	}
	return nil
}

// discard closes a full journal that is about to be removed, without syncing it.
func (j *journals) discard(fd storage.FileDesc) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	i := slices.IndexFunc(j.full, func(w *safeWriter) bool { return w.fd == fd })
	if i < 0 {
		return nil
	}
	w := j.full[i]
	j.full = slices.Delete(j.full, i, i+1)
	return w.Writer.Close()
}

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

// firstUnflushedSequence returns the first sequence number that, according to a manifest, has not
// been flushed to a table. The first journal record must have this number. It returns 0 if the
// manifest has no sequence number.
func firstUnflushedSequence(manifest []byte) (next uint64) {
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
		if sequence, ok := lastSequenceIn(record.Bytes()); ok {
			next = sequence + 1
		}
	}
}

// lastSequenceIn returns the "last sequence number" field of a manifest record, if the record has
// that field.
func lastSequenceIn(record []byte) (sequence uint64, found bool) {
	number := func() uint64 { // consumes a uvarint; an invalid one ends the record
		n, width := binary.Uvarint(record)
		record = record[max(width, 0):]
		if width <= 0 {
			record = nil
		}
		return n
	}
	skip := func() { // skips a length-prefixed byte string
		n := number()
		record = record[min(n, uint64(len(record))):]
	}
	for len(record) > 0 {
		switch number() { // the field's tag
		case fieldComparer:
			skip()
		case fieldJournal, fieldNextFile, fieldFormerJournal:
			number()
		case fieldSequence:
			sequence, found = number(), true
		case fieldCompaction:
			number() // level
			skip()   // key
		case fieldRemoved: // a table
			number() // level
			number() // file number
		case fieldAdded: // a table
			number() // level
			number() // file number
			number() // size
			skip()   // smallest key
			skip()   // largest key
		}
	}
	return sequence, found
}
