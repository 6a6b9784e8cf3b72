package storage

import (
	"errors"
	"io"
	"io/fs"
	"slices"

	"github.com/syndtr/goleveldb/leveldb/storage"
)

// ErrNoJournal is the cause of a [*DamageError] for a database whose journal was deleted.
var ErrNoJournal = errors.New("is missing, and with it the latest writes: a file *.log is data here, " +
	"so exclude it from any cleanup of logs, and put it back; to go on without those writes, create it as an empty file")

// CheckJournal returns [ErrNoJournal] if the journal that the manifest needs is gone. goleveldb
// would open the database without those writes. dir is the directory of the files, for the error.
//
// A higher number is enough, because goleveldb deletes an empty journal without a note in the
// manifest (db_compaction.go, memCompaction). The number 0 means that the database is new, or was
// repaired, and has no journal yet.
func CheckJournal(files storage.Storage, dir string) error {
	manifest, err := files.GetMeta()
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the database is new
	}
	if err != nil {
		return asDamageError(dir, err)
	}

	data, err := readFile(files, manifest)
	if err != nil {
		return err
	}
	if _, torn, problem := chunksEnd(data); problem != nil && !torn {
		return nil // opening the database reports that
	}

	journals, err := files.List(storage.TypeJournal)
	if err != nil {
		return err
	}
	first := int64(lastField(data, fieldJournal))
	if first == 0 || slices.ContainsFunc(journals, func(fd storage.FileDesc) bool { return fd.Num >= first }) {
		return nil
	}
	return &DamageError{filePath(dir, storage.FileDesc{Type: storage.TypeJournal, Num: first}), ErrNoJournal}
}

// durableJournals makes the name of each journal durable when it is created. goleveldb may otherwise
// name it in the manifest, or delete its predecessor, before any sync of the directory. A power cut
// in between would look like a deleted journal to [CheckJournal].
type durableJournals struct{ Files }

// Create implements storage.Storage.
func (f durableJournals) Create(fd storage.FileDesc) (storage.Writer, error) {
	w, err := f.Files.Create(fd)
	if err != nil || fd.Type != storage.TypeJournal {
		return w, err
	}

	if err := f.SyncDirEntries(); err != nil {
		return nil, errors.Join(err, w.Close())
	}
	return w, nil
}

// lastField returns the last value of a numeric field in a manifest, or 0.
func lastField(manifest []byte, tag uint64) (number uint64) {
	for _, record := range validRecords(manifest) {
		for f := range manifestFields(record) {
			if f.tag == tag {
				number = f.number
			}
		}
	}
	return number
}

func readFile(files storage.Storage, fd storage.FileDesc) ([]byte, error) {
	r, err := files.Open(fd)
	if err != nil {
		return nil, err
	}
	data, err := io.ReadAll(r)
	return data, errors.Join(err, r.Close())
}
