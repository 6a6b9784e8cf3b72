package storage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"sync/atomic"

	ldberrors "github.com/syndtr/goleveldb/leveldb/errors"
	"github.com/syndtr/goleveldb/leveldb/journal"
	"github.com/syndtr/goleveldb/leveldb/storage"
)

// crashSafeStorage wraps goleveldb's storage so that a crash loses at most a suffix of the unsynced
// writes, and never a synced write. Plain goleveldb has three weaknesses, each of which could lose
// earlier writes while keeping a later applied index:
//   - When the memtable is full, goleveldb starts a new journal (write-ahead log), and closes the
//     old journal without syncing it. Usually it deletes the old journal soon, after the flush.
//     Until then, crashSafeStorage syncs the old journal before any sync of the new journal. So a
//     synced write makes all earlier writes durable.
//   - A power loss may keep a later page of a journal and lose an earlier page. goleveldb skips
//     corrupt records and continues after them. crashSafeStorage stops recovery, across all
//     journals, at the first record that is corrupt or missing. The manifest gives the sequence
//     number of the first record.
//   - goleveldb syncs the directory for a manifest, but not for a new journal or table.
//     crashSafeStorage syncs it with the first sync of every new file.
//
// In a manifest, crashSafeStorage drops only a torn last record, and any other corruption is an
// error. goleveldb would skip corrupt records there, and lose tables.
type crashSafeStorage struct {
	Files
	path          string // the store's directory, for errors
	manifestLimit int64  // see manifestWriter.rotationDue

	// keepDamaged is nil for a state store. Otherwise recovery does not stop; see salvageJournal.
	keepDamaged func(fd storage.FileDesc, journal []byte) error

	failure  failure
	onDamage damageHook

	journals  journals
	unflushed unflushedBytes

	tables     liveTables
	indexBytes atomic.Int64 // of the open tables' indexes and filters

	// These fields track goleveldb's recovery, which reads the journals in order.
	nextSeq         uint64 // the next record's expected sequence number; 0 if unknown
	seqFromManifest bool   // nextSeq comes from the manifest, not from a journal record
	recoveryStopped bool   // a bad record was found; all later records are ignored
	// truncated lists an error for each journal or manifest whose tail was ignored.
	truncated []error
}

// Open implements storage.Storage. It checks the footer of a table. It reads a journal or a
// manifest into memory, and returns only its intact part.
func (s *crashSafeStorage) Open(fd storage.FileDesc) (storage.Reader, error) {
	r, err := s.Files.Open(fd)
	if err != nil {
		return nil, s.readFailed(fd, err)
	}

	switch fd.Type {
	case storage.TypeTable:
		index := indexSize(r)
		s.indexBytes.Add(index)
		r = tableReader{r, s, fd, index}
		if err := checkFooter(r, fd); err != nil {
			return nil, errors.Join(err, r.Close())
		}
		return r, nil
	case storage.TypeJournal, storage.TypeManifest: // handled below
	default:
		return r, nil
	}

	data, err := io.ReadAll(r)
	if err := errors.Join(err, r.Close()); err != nil {
		return nil, s.readFailed(fd, err)
	}

	switch {
	case fd.Type == storage.TypeManifest:
		data, err = s.intactManifest(fd, data)
	case s.keepDamaged != nil:
		data, err = s.salvageJournal(fd, data)
	default:
		data, err = s.intactJournal(fd, data)
	}
	if err != nil {
		return nil, err
	}

	if fd.Type == storage.TypeManifest {
		s.nextSeq = replayManifest(data, &s.tables)
		s.seqFromManifest = true
	}
	return memoryReader{bytes.NewReader(data)}, nil
}

// intactManifest returns a manifest without its torn last record, if any. Other corruption is an
// error.
func (s *crashSafeStorage) intactManifest(fd storage.FileDesc, data []byte) ([]byte, error) {
	end, torn, problem := chunksEnd(data)
	switch {
	case problem == nil:
		return data, nil
	case torn:
		s.recordTruncation(fd, problem)
		return data[:end], nil
	}
	return nil, ldberrors.NewErrCorrupted(fd, problem)
}

// recordTruncation notes that a file's tail is ignored, for [Store.TruncatedFiles].
func (s *crashSafeStorage) recordTruncation(fd storage.FileDesc, problem error) {
	s.truncated = append(s.truncated, &DamageError{filePath(s.path, fd), problem})
}

// memoryReader is a file that was read into memory. A journal is about as large as one write
// buffer.
type memoryReader struct {
	*bytes.Reader
}

func (memoryReader) Close() error { return nil }

// batchHeader is the size of the header of each journal record: the sequence number of the record's
// first write, and the number of writes (goleveldb's batch.go).
const batchHeader = 8 + 4

// intactJournal returns a copy of a journal that stops before the first corrupt or out-of-sequence
// record. After such a record, all later journals are returned empty.
func (s *crashSafeStorage) intactJournal(fd storage.FileDesc, data []byte) ([]byte, error) {
	var intact bytes.Buffer
	w := journal.NewWriter(&intact)
	r := journal.NewReader(bytes.NewReader(data), nil /* dropper */, true /* strict */, true /* checksum */)

	for !s.recoveryStopped {
		record, err := nextRecord(r)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			s.recoveryStopped = true
			_, _, problem := chunksEnd(data) // for a description that includes the offset
			if problem == nil {
				problem = err
			}
			s.recordTruncation(fd, problem)
			break
		}

		seq := binary.LittleEndian.Uint64(record)
		// When goleveldb recovers several journals, it records a sequence number in the manifest
		// that is too high by one. Tolerating that hides no lost batch, because every batch of the
		// state store has more than one key.
		manifestOffByOne := s.seqFromManifest && seq+1 == s.nextSeq
		if s.nextSeq != 0 && seq != s.nextSeq && !manifestOffByOne {
			s.recoveryStopped = true
			s.recordTruncation(fd, fmt.Errorf("record has sequence number %d, expected %d", seq, s.nextSeq))
			break
		}

		writes := binary.LittleEndian.Uint32(record[8:]) // each takes one sequence number
		s.nextSeq = seq + uint64(writes)
		s.seqFromManifest = false
		if err := appendRecord(w, record); err != nil {
			return nil, err
		}
	}

	if err := w.Flush(); err != nil {
		return nil, err
	}
	return intact.Bytes(), nil
}

// nextRecord returns the next record of a journal. The error is io.EOF at the end of the journal;
// any other error means corruption.
func nextRecord(r *journal.Reader) ([]byte, error) {
	from, err := r.Next()
	if err != nil {
		return nil, err
	}
	var record bytes.Buffer
	if _, err := record.ReadFrom(from); err != nil {
		return nil, err
	}
	if record.Len() < batchHeader {
		return nil, io.ErrUnexpectedEOF
	}
	return record.Bytes(), nil
}

func appendRecord(w *journal.Writer, record []byte) error {
	to, err := w.Next()
	if err == nil {
		_, err = to.Write(record)
	}
	return err
}
