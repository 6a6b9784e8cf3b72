package storage

import (
	"bytes"
	"errors"
	"io"
	"io/fs"

	"github.com/syndtr/goleveldb/leveldb"
	ldberrors "github.com/syndtr/goleveldb/leveldb/errors"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"
)

// OpenPlain opens a goleveldb database that another program wrote, read-only. The caller closes the
// files after the database. dir is the directory of the files, for corruption errors; see
// [Damaged].
//
// Like goleveldb, OpenPlain ignores a torn tail of a journal. Any other corruption is an error,
// whereas goleveldb would skip the unreadable records.
func OpenPlain(files storage.Storage, dir string) (*leveldb.DB, error) {
	db, err := openReadOnlyDB(
		func() storage.Storage { return plainFiles{files} },
		&opt.Options{ReadOnly: true, BlockCacher: opt.NoCacher}, // each block is read once
	)
	return db, asDamageError(dir, err)
}

// Damaged converts one of goleveldb's corruption errors to a [*DamageError] that names the file in
// dir. Other errors are returned unchanged.
func Damaged(dir string, err error) error { return asDamageError(dir, err) }

// IsState reports whether a goleveldb database is a node's state store.
func IsState(db *leveldb.DB) (bool, error) { return db.Has(keyApplied, nil) }

// plainFiles is the storage for [OpenPlain]. It verifies each file that goleveldb opens.
type plainFiles struct{ storage.Storage }

// Open implements storage.Storage. It checks the footer of a table. It reads a journal or a
// manifest into memory, and cuts off a torn tail.
func (f plainFiles) Open(fd storage.FileDesc) (storage.Reader, error) {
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
	return memoryReader{bytes.NewReader(data[:end])}, nil
}
