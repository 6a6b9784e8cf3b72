package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/skiffdb/skiff/internal/base/descriptors"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// DirFiles opens and locks the directory of a goleveldb database. If the directory is missing,
// DirFiles creates it durably. The files with data are private to their owner.
func DirFiles(path string) (Files, error) {
	path, err := datadir.Abs(path)
	if err == nil {
		err = datadir.MakeDir(path)
	}
	if err != nil {
		return nil, err
	}

	files, err := openDirFiles(path)
	if err != nil {
		return nil, err
	}
	return privateFiles{files, path}, nil
}

// privateFiles is a directory whose files only their owner can open. goleveldb creates them with
// mode 0644, and the directory may be one that the user has created, and that all can enter.
type privateFiles struct {
	Files
	path string
}

// Create implements storage.Storage. goleveldb keeps the mode of an existing file.
func (f privateFiles) Create(fd storage.FileDesc) (storage.Writer, error) {
	file, err := descriptors.Await(func() (*os.File, error) {
		return os.OpenFile(filePath(f.path, fd), os.O_WRONLY|os.O_CREATE, 0o600)
	})
	if err == nil {
		err = file.Close()
	}
	if err != nil {
		return nil, err
	}
	return f.Files.Create(fd)
}

// SetMeta implements storage.Storage. Each opening calls it, so it also restricts the files that
// goleveldb creates by itself, and those of earlier releases.
func (f privateFiles) SetMeta(fd storage.FileDesc) error {
	if err := f.Files.SetMeta(fd); err != nil {
		return err
	}

	names := []string{CurrentFile, CurrentFile + ".bak", "LOCK", "LOG", "LOG.old"}
	fds, _ := f.List(storage.TypeAll) // the next opening tries again
	for _, fd := range fds {
		names = append(names, fd.String())
	}
	for _, name := range names {
		path := filepath.Join(f.path, name)
		if info, err := os.Lstat(path); err == nil && info.Mode().IsRegular() && info.Mode().Perm()&0o077 != 0 {
			_ = os.Chmod(path, 0o600) // FAT has no modes
		}
	}
	return nil
}

// damagedSuffix follows the name of a corrupt journal in the name of its copy.
const damagedSuffix = ".damaged"

// OpenDB opens a goleveldb database that is not a node's state store, with the same options as a
// state store. The caller closes the files after the database. dir is the directory of the files,
// for corruption errors.
//
// A crash loses no synced write. No Raft log restores this database, so unlike a state store, it
// applies the intact records behind a corrupt one. The caller must tolerate a lost write followed
// by later ones; see [DamagedJournals]. A deleted journal is an error, [ErrNoJournal].
func OpenDB(files Files, dir string, o *opt.Options) (*leveldb.DB, error) {
	if err := CheckJournal(files, dir); err != nil {
		return nil, err
	}

	stor := &crashSafeStorage{Files: durableJournals{files}, path: dir, manifestLimit: manifestLimit(o)}
	stor.keepDamaged = func(fd storage.FileDesc, data []byte) error {
		if f, isDir := files.(privateFiles); isDir {
			return datadir.WriteFileAtomic(filePath(f.path, fd)+damagedSuffix, data)
		}
		return nil
	}

	db, err := openDB(stor, o)
	return db, asDamageError(dir, stor.failure.withCause(err))
}

// DamagedJournals returns the paths of the copies that [OpenDB] has kept of corrupt journals in
// files. The copies stay until the user deletes them.
func DamagedJournals(files Files) (paths []string, err error) {
	f, isDir := files.(privateFiles)
	if !isDir {
		return nil, nil
	}

	entries, err := descriptors.Await(func() ([]os.DirEntry, error) { return os.ReadDir(f.path) })
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), ".log"+damagedSuffix) {
			paths = append(paths, filepath.Join(f.path, e.Name()))
		}
	}
	return paths, err
}

// ReadIntact calls each for every readable pair of a database that [OpenDB] has written, in key
// order. It changes no file. It reads on behind damage in journals and tables, so an overwritten or
// deleted pair can reappear. It then returns the damage that it knows of; that in a table may go
// unreported.
func ReadIntact(dir string, each func(key, value []byte) error) error {
	lock, err := storage.OpenFile(dir, true /* readOnly */)
	if err != nil {
		return err
	}
	defer func() { _ = lock.Close() }() // nothing was written

	files := readOnlyFiles(dir)
	var damage error
	db, err := openReadOnlyDB(func() storage.Storage {
		return &crashSafeStorage{Files: files, path: dir, keepDamaged: func(fd storage.FileDesc, _ []byte) error {
			damage = &DamageError{filePath(dir, fd), fmt.Errorf("%w: it has a bad record", ErrCorrupt)}
			return nil
		}}
	}, &opt.Options{ReadOnly: true, BlockCacher: opt.NoCacher})
	if err != nil {
		return asDamageError(dir, err)
	}
	defer func() { _ = db.Close() }()

	it := db.NewIterator(nil, &opt.ReadOptions{Strict: opt.StrictOverride}) // skips corrupt blocks
	defer it.Release()
	for it.Next() {
		if err := each(it.Key(), it.Value()); err != nil {
			return err
		}
	}
	return errors.Join(asDamageError(dir, it.Error()), damage, CheckJournal(files, dir))
}
