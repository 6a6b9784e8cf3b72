package storage

import (
	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// DirFiles opens and locks the directory of a goleveldb database. If the directory is missing,
// DirFiles creates it durably.
func DirFiles(path string) (Files, error) {
	path, err := datadir.Abs(path)
	if err == nil {
		err = datadir.MakeDir(path)
	}
	if err != nil {
		return nil, err
	}
	return openDirFiles(path)
}

// OpenDB opens a goleveldb database that is not a node's state store, with the same options and
// crash safety as a state store. The caller closes the files after the database. dir is the
// directory of the files, for corruption errors.
func OpenDB(files Files, dir string, o *opt.Options) (*leveldb.DB, error) {
	stor := &crashSafeStorage{Files: files, path: dir, manifestLimit: manifestLimit(o)}
	db, err := openDB(stor, o)
	return db, asDamageError(dir, stor.failure.withCause(err))
}
