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

// prefixSafe ensures that a crash loses at most a tail of the unsynced writes, and nothing that was
// synced. goleveldb alone has three gaps. Each could lose writes in the middle of the state, but
// keep a later applied index:
//
//   - When its write buffer is full, goleveldb begins a new journal, and closes the old one without
//     syncing it. Usually it removes that soon, when a table has the same writes. Until then, prefixSafe
//     syncs it before the next journal is synced. So a synced write makes all earlier writes durable.
//   - A power loss may keep a later page of a journal and lose an earlier one. goleveldb skips
//     damaged records and continues after them. prefixSafe stops reading, for all journals, at the
//     first record that is damaged or missing. The manifest says which one is the first.
//   - goleveldb does not sync the directory in which it creates files. prefixSafe does.
//
// Of a manifest, prefixSafe drops only a record that was never complete. goleveldb would skip
// damaged records there, and lose tables.
type prefixSafe struct {
	Files
	place string // the path of the state, for errors

	failure  failure
	onDamage damageHook

	journals  journals
	unflushed atomic.Int64 // bytes in the current journal

	// The progress of goleveldb's recovery, which reads the journals one after the other: the next
	// expected sequence number (0 if it is not known), and whether reading has ended.
	next  uint64
	first bool // next is from the manifest
	ended bool
	// cut has an error for each journal or manifest whose end was left out.
	cut []error
}

// Open implements storage.Storage.
func (s *prefixSafe) Open(fd storage.FileDesc) (storage.Reader, error) {
	r, err := s.Files.Open(fd)
	if err != nil {
		return nil, s.readFailed(fd, err)
	}
	switch fd.Type {
	case storage.TypeTable:
		r = tableReader{r, s, fd}
		if err := checkFooter(r, fd); err != nil {
			return nil, errors.Join(err, r.Close())
		}
		return r, nil
	case storage.TypeJournal, storage.TypeManifest:
	default:
		return r, nil
	}
	data, err := io.ReadAll(r)
	if err := errors.Join(err, r.Close()); err != nil {
		return nil, s.readFailed(fd, err)
	}
	intact := s.intactManifest
	if fd.Type == storage.TypeJournal {
		intact = s.intactPrefix
	}
	data, err = intact(fd, data)
	if err != nil {
		return nil, err
	}
	if fd.Type == storage.TypeManifest {
		s.next, s.first = sequenceAfter(data), true
	}
	return memoryReader{bytes.NewReader(data)}, nil
}

// intactManifest cuts off a record that a crash has torn.
func (s *prefixSafe) intactManifest(fd storage.FileDesc, data []byte) ([]byte, error) {
	end, torn, problem := chunksEnd(data)
	switch {
	case problem == nil:
		return data, nil
	case torn:
		s.note(fd, problem)
		return data[:end], nil
	}
	return nil, ldberrors.NewErrCorrupted(fd, problem)
}

func (s *prefixSafe) note(fd storage.FileDesc, problem error) {
	s.cut = append(s.cut, &DamageError{fileOf(s.place, fd), problem})
}

// memoryReader is a file in memory. A journal holds about one write buffer.
type memoryReader struct {
	*bytes.Reader
}

func (memoryReader) Close() error { return nil }

// batchHeader precedes each record of a journal: the sequence number of its first
// write and the count of its writes (goleveldb's batch.go).
const batchHeader = 8 + 4

// intactPrefix copies the records of a journal up to the first one that is damaged or out of
// sequence.
func (s *prefixSafe) intactPrefix(fd storage.FileDesc, data []byte) ([]byte, error) {
	var intact bytes.Buffer
	w := journal.NewWriter(&intact)
	r := journal.NewReader(bytes.NewReader(data), nil, true, true)
	for !s.ended {
		record, err := nextRecord(r)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			s.ended = true
			_, _, problem := chunksEnd(data)
			if problem == nil {
				problem = err
			}
			s.note(fd, problem)
			break
		}
		seq := binary.LittleEndian.Uint64(record)
		// While goleveldb recovers several journals, it notes a number that is too high by one. A write to the state has more than one
		// key, so no gap is as small.
		if s.next != 0 && seq != s.next && (!s.first || seq+1 != s.next) {
			s.ended = true
			s.note(fd, fmt.Errorf("record %d where %d should follow", seq, s.next))
			break
		}
		s.next, s.first = seq+uint64(binary.LittleEndian.Uint32(record[8:])), false
		if err := appendRecord(w, record); err != nil {
			return nil, err
		}
	}
	if err := w.Flush(); err != nil {
		return nil, err
	}
	return intact.Bytes(), nil
}

// nextRecord returns the next record, io.EOF at the end of a journal, and another error if the
// journal is damaged.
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
