package storage

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/journal"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/skiffdb/skiff/internal/storage/goleveldb"
)

// OpenLocal is [goleveldb.Open] for a user's own database. It also replays the last writes of C++
// LevelDB, which goleveldb drops; see [raiseSequences].
func OpenLocal(files storage.Storage, o *opt.Options) (*leveldb.DB, error) {
	if dir, canSync := files.(Files); canSync {
		files = durableJournals{dir}
	}
	if files != nil { // goleveldb returns an error otherwise
		files = localFiles{files}
	}
	return goleveldb.Open(files, o)
}

// OpenLocalFile is [OpenLocal] for a directory.
func OpenLocalFile(path string, o *opt.Options) (*leveldb.DB, error) {
	return goleveldb.OpenDir(path, o.GetReadOnly(), o, OpenLocal)
}

// localFiles presents a manifest of C++ LevelDB with the sequence number that goleveldb expects:
// that of the last flushed write. Raising the journals' numbers instead would not survive a crash
// between the recoveries of two journals, because goleveldb has then replaced the manifest.
type localFiles struct{ storage.Storage }

// Open implements storage.Storage.
func (f localFiles) Open(fd storage.FileDesc) (storage.Reader, error) {
	if fd.Type != storage.TypeManifest {
		return f.Storage.Open(fd)
	}

	manifest, err := readFile(f.Storage, fd)
	if err != nil {
		return nil, err
	}
	if end, torn, problem := chunksEnd(manifest); (problem == nil || torn) && hasFormerJournal(manifest[:end]) {
		manifest, err = f.lowerSequence(manifest[:end])
	}
	return memoryReader{bytes.NewReader(manifest)}, err
}

// lowerSequence returns an intact manifest whose sequence number is below all unflushed writes.
func (f localFiles) lowerSequence(manifest []byte) ([]byte, error) {
	first, err := f.firstSequence(int64(lastField(manifest, fieldJournal)))
	if err != nil || first == 0 || first > lastField(manifest, fieldSequence) {
		return manifest, err
	}

	var lowered bytes.Buffer
	w := journal.NewWriter(&lowered)
	for _, record := range validRecords(manifest) {
		if err := appendRecord(w, record); err != nil {
			return nil, err
		}
	}
	if err := appendRecord(w, binary.AppendUvarint([]byte{fieldSequence}, first-1)); err != nil {
		return nil, err
	}

	err = w.Close()
	return lowered.Bytes(), err
}

// firstSequence returns the sequence number of the first write in the journals from the given
// number on, or 0 if they have none.
func (f localFiles) firstSequence(firstJournal int64) (uint64, error) {
	fds, err := f.List(storage.TypeJournal)
	if err != nil {
		return 0, err
	}
	fds = slices.DeleteFunc(fds, func(fd storage.FileDesc) bool { return fd.Num < firstJournal })
	slices.SortFunc(fds, func(a, b storage.FileDesc) int { return cmp.Compare(a.Num, b.Num) })

	for _, fd := range fds {
		data, err := readFile(f.Storage, fd)
		if err != nil {
			return 0, err
		}
		for _, batch := range validRecords(data) {
			if len(batch) >= batchHeader {
				return binary.LittleEndian.Uint64(batch), nil
			}
		}
	}
	return 0, nil
}
