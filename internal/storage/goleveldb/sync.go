package goleveldb

import (
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/skiffdb/skiff/internal/base/fsync"
)

// osFile is a file that goleveldb has created in a directory (file_storage.go, fileWrap).
type osFile interface {
	storage.Writer
	fsync.OSFile
	Fd() uintptr
}

// WithDurableSync returns a file of [storage.OpenFile] that syncs through package fsync. It returns
// any other writer unchanged.
func WithDurableSync(w storage.Writer) storage.Writer {
	file, ok := w.(osFile)
	if !ok {
		return w
	}
	return durableFile{file, fsync.For(file)}
}

type durableFile struct {
	osFile
	syncer *fsync.Syncer
}

func (f durableFile) Sync() error { return f.syncer.Sync() }

// durableStorage is a directory whose files sync through package fsync.
type durableStorage struct{ storage.Storage }

func (s durableStorage) Create(fd storage.FileDesc) (storage.Writer, error) {
	w, err := s.Storage.Create(fd)
	if err != nil {
		return nil, err
	}
	return WithDurableSync(w), nil
}
