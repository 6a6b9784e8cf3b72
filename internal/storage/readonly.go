package storage

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// OpenReadOnly opens the state store in a directory without modifying any file. No other process
// may have the store open. If a crash interrupted the store's creation, the result is an empty
// store.
func OpenReadOnly(path string, o *opt.Options) (*Store, error) {
	files := readOnlyFiles(path)
	interrupted, err := files.creationInterrupted()
	if err != nil {
		return nil, err
	}
	if interrupted {
		return OpenMemory(o)
	}

	readOnly := *effectiveOptions(o)
	readOnly.ReadOnly = true
	readOnly.BlockCacher = opt.NoCacher // each block is read once

	var stor *crashSafeStorage
	db, err := openReadOnlyDB(func() storage.Storage {
		stor = &crashSafeStorage{Files: files, path: path}
		return stor
	}, &readOnly)
	if err != nil {
		return nil, asDamageError(path, err)
	}

	s := wrapDB(db, files)
	s.path = path
	s.truncated = stor.truncated
	s.tables = &stor.tables
	return s, nil
}

// readOnlyFiles implements [Files] for a directory path, and rejects all changes.
type readOnlyFiles string

// creationInterrupted reports whether the directory has no CURRENT file, and no goleveldb files
// other than manifests. A crash leaves that behind while goleveldb creates a database.
func (f readOnlyFiles) creationInterrupted() (bool, error) {
	if _, err := os.Stat(filepath.Join(string(f), CurrentFile)); !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	fds, err := f.List(storage.TypeAll &^ storage.TypeManifest)
	return len(fds) == 0, err
}

func (f readOnlyFiles) GetMeta() (storage.FileDesc, error) { return readCurrent(string(f)) }

func (f readOnlyFiles) List(types storage.FileType) (fds []storage.FileDesc, err error) {
	entries, err := os.ReadDir(string(f))
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		if fd, ok := parseFileName(e.Name()); ok && fd.Type&types != 0 {
			fds = append(fds, fd)
		}
	}
	return fds, nil
}

// parseFileName is the inverse of storage.FileDesc's String.
func parseFileName(name string) (fd storage.FileDesc, ok bool) {
	for kind, format := range map[storage.FileType]string{
		storage.TypeManifest: "MANIFEST-%d",
		storage.TypeJournal:  "%d.log",
		storage.TypeTable:    "%d.ldb",
		storage.TypeTemp:     "%d.tmp",
	} {
		fd := storage.FileDesc{Type: kind}
		if _, err := fmt.Sscanf(name, format, &fd.Num); err == nil && fd.String() == name {
			return fd, true
		}
	}
	return fd, false
}

func (f readOnlyFiles) Open(fd storage.FileDesc) (storage.Reader, error) {
	return os.Open(filepath.Join(string(f), fd.String()))
}

func (readOnlyFiles) Create(storage.FileDesc) (storage.Writer, error) { return nil, fs.ErrPermission }
func (readOnlyFiles) Remove(storage.FileDesc) error                   { return fs.ErrPermission }
func (readOnlyFiles) Rename(storage.FileDesc, storage.FileDesc) error { return fs.ErrPermission }
func (readOnlyFiles) SetMeta(storage.FileDesc) error                  { return fs.ErrPermission }
func (readOnlyFiles) SyncDirEntries() error                           { return fs.ErrPermission }
func (readOnlyFiles) Lock() (storage.Locker, error)                   { return noLock{}, nil }
func (readOnlyFiles) Log(string)                                      {}
func (readOnlyFiles) Close() error                                    { return nil }

type noLock struct{}

func (noLock) Unlock() {}

// Path returns the store's directory.
func (s *Store) Path() string { return s.path }

// Name returns the store's name within its [Root].
func (s *Store) Name() string { return filepath.Base(s.path) }

// CheckPair validates a key and its value as stored, for a store whose applied index is applied. It
// does not decode values that other packages encode, such as sessions; their cases below are empty.
func CheckPair(key, value []byte, applied uint64) error {
	var problem error
	switch {
	case !keyspace.IsSystem(key):
		_, h, err := DecodeValue(value)
		if err == nil && (h.Version == 0 || h.Version > applied) {
			err = fmt.Errorf("%w: invalid version %d in a state store at log index %d", ErrCorrupt, h.Version, applied)
		}
		problem = err
	case bytes.Equal(key, keyApplied):
		problem = msgpackutil.Unmarshal(value, new(Position))
	case bytes.Equal(key, keyTerms):
		problem = msgpackutil.Unmarshal(value, new([]Point))
	case bytes.Equal(key, keyLevel):
		problem = msgpackutil.Unmarshal(value, new(Level))
	case bytes.Equal(key, keyConfig):
		problem = msgpackutil.Unmarshal(value, new(Configuration))
	case bytes.Equal(key, keyMarker):
		problem = msgpackutil.Unmarshal(value, new(Marker))
	case bytes.Equal(key, keyCluster), bytes.Equal(key, keyAccess):
	case bytes.Equal(key, keyHistoryHead) && len(value) == historyHeadLen:
	case bytes.HasPrefix(key, prefixVersionTimes) && len(key) == len(prefixVersionTimes)+8:
		_, problem = decodeVersionTime(0, value)
	case bytes.HasPrefix(key, prefixSessions) && len(key) == len(prefixSessions)+8:
	case bytes.HasPrefix(key, prefixLocations):
		problem = msgpackutil.Unmarshal(value, new(Location))
	case bytes.HasPrefix(key, prefixAdmitted):
	case bytes.Equal(key, keyRecent):
	case bytes.Equal(key, keyPrevValueConfig):
		problem = msgpackutil.Unmarshal(value, new(PrevValueConfig))
	case bytes.HasPrefix(key, prefixPrevious) && len(key) == len(prefixPrevious)+8:
	case bytes.HasPrefix(key, prefixRecent) && len(key) == len(prefixRecent)+8:
	case bytes.HasPrefix(key, prefixNoEffect) && len(key) == len(prefixNoEffect)+8:
	default:
		problem = fmt.Errorf("%w: unknown key", ErrCorrupt)
	}

	if problem != nil {
		return fmt.Errorf("key %.100q: %w", key, problem)
	}
	return nil
}
