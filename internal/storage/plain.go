package storage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"

	"github.com/syndtr/goleveldb/leveldb"
	ldberrors "github.com/syndtr/goleveldb/leveldb/errors"
	"github.com/syndtr/goleveldb/leveldb/journal"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"
)

// OpenPlain opens a database that another program wrote with goleveldb or C++ LevelDB, read-only.
// The caller closes the files after the database. dir is the directory of the files, for corruption
// errors; see [Damaged].
//
// Like goleveldb, OpenPlain ignores a torn tail of a journal. Any other corruption is an error,
// whereas goleveldb would skip the unreadable records. So is a deleted journal, [ErrNoJournal].
func OpenPlain(files storage.Storage, dir string) (*leveldb.DB, error) {
	db, err := openReadOnlyDB(
		func() storage.Storage { return &plainFiles{Storage: files} },
		&opt.Options{ReadOnly: true, BlockCacher: opt.NoCacher}, // each block is read once
	)
	if err != nil {
		return nil, asDamageError(dir, err)
	}

	if err := CheckJournal(files, dir); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return db, nil
}

// Damaged converts one of goleveldb's corruption errors to a [*DamageError] that names the file in
// dir. Other errors are returned unchanged.
func Damaged(dir string, err error) error { return asDamageError(dir, err) }

// IsState reports whether a goleveldb database is a node's state store.
func IsState(db *leveldb.DB) (bool, error) { return db.Has(keyApplied, nil) }

// plainFiles is the storage for [OpenPlain]. It verifies each file that goleveldb opens.
type plainFiles struct {
	storage.Storage
	fromCPP bool // C++ LevelDB wrote the manifest, which goleveldb opens before the journals
}

// Open implements storage.Storage. It checks the footer of a table. It reads a journal or a
// manifest into memory, and cuts off a torn tail.
func (f *plainFiles) Open(fd storage.FileDesc) (storage.Reader, error) {
	r, err := f.Storage.Open(fd)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, ldberrors.NewErrCorrupted(fd, errors.New("is missing"))
	}
	if err != nil {
		return nil, err
	}

	if fd.Type == storage.TypeTable {
		if err := checkFooter(r, fd); err != nil {
			return nil, errors.Join(err, r.Close())
		}
		return r, nil
	}

	data, err := io.ReadAll(r)
	if err := errors.Join(err, r.Close()); err != nil {
		return nil, err
	}

	end, torn, problem := chunksEnd(data)
	if problem != nil && !torn {
		return nil, ldberrors.NewErrCorrupted(fd, problem)
	}
	data = data[:end]

	if fd.Type == storage.TypeManifest {
		f.fromCPP = hasFormerJournal(data)
	}
	if fd.Type == storage.TypeJournal && f.fromCPP {
		data, err = raiseSequences(data)
		if err != nil {
			return nil, ldberrors.NewErrCorrupted(fd, err)
		}
	}
	return memoryReader{bytes.NewReader(data)}, nil
}

// hasFormerJournal reports whether an intact manifest has the field "previous log number". C++
// LevelDB writes it with each edit, and goleveldb never does.
func hasFormerJournal(manifest []byte) bool {
	r := journal.NewReader(bytes.NewReader(manifest), nil /* dropper */, true /* strict */, true /* checksum */)
	for from, err := r.Next(); err == nil; from, err = r.Next() {
		record, _ := io.ReadAll(from) // cannot fail for an intact manifest
		for f := range manifestFields(record) {
			if f.tag == fieldFormerJournal {
				return true
			}
		}
	}
	return false
}

// raiseSequences returns a journal whose sequence numbers are above that of any manifest.
//
// goleveldb skips each batch below the manifest's sequence number. But C++ LevelDB stores the number
// of its latest write there, not that of its latest flushed write. So goleveldb would drop the
// journal's writes up to the end of the last flush or compaction (syndtr/goleveldb#452). C++ replays
// each journal that the manifest names in full, and its writes are newer than all tables.
func raiseSequences(data []byte) ([]byte, error) {
	const offset = 1 << 55 // a sequence number has 56 bits, and is the first field of a batch

	var raised bytes.Buffer
	w := journal.NewWriter(&raised)
	r := journal.NewReader(bytes.NewReader(data), nil /* dropper */, true /* strict */, true /* checksum */)

	for {
		batch, err := nextRecord(r)
		if errors.Is(err, io.EOF) {
			err = w.Close()
			return raised.Bytes(), err
		}
		if err != nil {
			return nil, err
		}

		binary.LittleEndian.PutUint64(batch, binary.LittleEndian.Uint64(batch)|offset)
		if err := appendRecord(w, batch); err != nil {
			return nil, err
		}
	}
}
