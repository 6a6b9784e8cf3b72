package storage

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"maps"
	"slices"

	"github.com/syndtr/goleveldb/leveldb/journal"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"
)

// maxManifest is the size in bytes from which a manifest is replaced by its summary. A start reads
// all of the manifest into memory.
const maxManifest = 32 << 20

// manifestLimit returns maxManifest, or the user's MaxManifestFileSize if that is lower.
func manifestLimit(user *opt.Options) int64 { return min(user.GetMaxManifestFileSize(), maxManifest) }

// manifestWriter is the manifest as goleveldb sees it: one file that grows forever. goleveldb's own
// rotation stays off, because it drops the journal and sequence numbers of the record that is being
// committed (TestManifestRotationLosesKeys).
//
// Between two records, manifestWriter replaces a long file by one with a single record that has the
// same effect. So it does not matter which of the two CURRENT names after a crash, and the next
// Open removes the other one.
//
// goleveldb syncs after each record (see effectiveOptions), and never calls two methods at once.
type manifestWriter struct {
	file    *safeWriter
	records *journal.Writer // writes to file

	pending []byte // the chunks that goleveldb has written since the last Sync
	offset  int64  // where goleveldb believes pending to start

	// summary has the encoded fields of all records so far that are still in effect.
	summary     map[fieldKey][]byte
	summarySize int64
	journal     int64 // the journal number in summary
}

// fieldKey identifies a field of a manifest. A later field with the same key replaces it.
type fieldKey struct{ tag, level, table uint64 }

func newManifestWriter(file *safeWriter) *manifestWriter {
	return &manifestWriter{file: file, records: journal.NewWriter(file), summary: map[fieldKey][]byte{}}
}

// Write implements storage.Writer. The bytes reach the file in Sync.
func (m *manifestWriter) Write(b []byte) (int, error) {
	if err := m.file.stor.failure.get(); err != nil {
		return 0, err
	}
	m.pending = append(m.pending, b...)
	return len(b), nil
}

// Sync implements storage.Writer. It appends the pending record, and makes it durable.
func (m *manifestWriter) Sync() error {
	if err := m.file.stor.failure.get(); err != nil {
		return err // Write may have refused a part of the record
	}
	record := m.takeRecord()
	if m.rotationDue() {
		if err := m.rotate(); err != nil {
			return err
		}
	}
	if err := m.append(record); err != nil {
		return err
	}
	m.summarize(record)
	m.file.stor.tables.apply(record)
	return nil
}

// Close implements storage.Writer.
func (m *manifestWriter) Close() error { return m.file.Close() }

// takeRecord removes the pending chunks, and returns the record that they contain.
func (m *manifestWriter) takeRecord() (record []byte) {
	for rest := m.pending; len(rest) > 0; {
		size := int(chunkBlock - m.offset%chunkBlock) // less than a header is padding
		if size >= chunkHeader {
			size = chunkHeader + int(binary.LittleEndian.Uint16(rest[chunkLengthOffset:]))
			record = append(record, rest[chunkHeader:size]...)
		}
		rest = rest[size:]
		m.offset += int64(size)
	}
	m.pending = nil
	return record
}

// append writes a record to the file, and syncs it.
func (m *manifestWriter) append(record []byte) error {
	if err := appendRecord(m.records, record); err != nil {
		return err
	}
	if err := m.records.Flush(); err != nil {
		return err
	}
	return m.file.Sync()
}

// summarize applies a record to the summary. In a record, removed tables precede added tables.
func (m *manifestWriter) summarize(record []byte) {
	for f := range manifestFields(record) {
		key := fieldKey{tag: f.tag, level: f.level}
		switch f.tag {
		case fieldAdded, fieldRemoved:
			key.tag, key.table = fieldAdded, f.number
		case fieldJournal:
			m.journal = int64(f.number)
		}
		m.summarySize -= int64(len(m.summary[key]))
		delete(m.summary, key)
		if f.tag != fieldRemoved {
			m.summary[key] = bytes.Clone(f.encoded)
			m.summarySize += int64(len(f.encoded))
		}
	}
}

// rotationDue reports whether the file is long, and at least half of it is obsolete. The new file
// takes the number of the current journal, which goleveldb never gives to a manifest. So there is
// at most one rotation per flush, and none before goleveldb has made the file current.
func (m *manifestWriter) rotationDue() bool {
	return m.records.Size() >= max(m.file.stor.manifestLimit, 2*m.summarySize) && m.journal > m.file.fd.Num
}

// rotate writes the summary to a new manifest, makes it current, and removes the old one. After an
// error all writes to the store fail, see [failure].
func (m *manifestWriter) rotate() error {
	old, stor := m.file, m.file.stor
	file, err := stor.create(storage.FileDesc{Type: storage.TypeManifest, Num: m.journal})
	if err != nil {
		return err
	}
	m.file, m.records = file, journal.NewWriter(file)
	record := make([]byte, 0, m.summarySize)
	for _, key := range slices.SortedFunc(maps.Keys(m.summary), compareFieldKeys) {
		record = append(record, m.summary[key]...)
	}
	if err = m.append(record); err == nil {
		err = stor.SetMeta(file.fd)
	}
	if err != nil {
		return errors.Join(err, old.Close())
	}
	_ = old.Close()         // all of it was synced
	_ = stor.Remove(old.fd) // if this fails, the next Open removes it
	return nil
}

func compareFieldKeys(a, b fieldKey) int {
	return cmp.Or(cmp.Compare(a.tag, b.tag), cmp.Compare(a.level, b.level), cmp.Compare(a.table, b.table))
}
