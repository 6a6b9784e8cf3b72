package goleveldb

import (
	"errors"
	"fmt"
	"io"

	ldberrors "github.com/syndtr/goleveldb/leveldb/errors"
	"github.com/syndtr/goleveldb/leveldb/storage"
)

// withCheckedReads returns a storage in which a read past the end of a table is a corruption error.
// goleveldb ignores io.EOF there, and its pooled buffer may still hold another valid block.
func withCheckedReads(stor storage.Storage) storage.Storage {
	if stor == nil {
		return nil // goleveldb returns an error
	}
	return checkedStorage{stor}
}

type checkedStorage struct{ storage.Storage }

func (s checkedStorage) Open(fd storage.FileDesc) (storage.Reader, error) {
	r, err := s.Storage.Open(fd)
	if err != nil || fd.Type != storage.TypeTable {
		return r, err
	}
	return checkedTable{r, fd}, nil
}

type checkedTable struct {
	storage.Reader
	fd storage.FileDesc
}

func (t checkedTable) ReadAt(b []byte, offset int64) (int, error) {
	n, err := t.Reader.ReadAt(b, offset)
	if n < len(b) && errors.Is(err, io.EOF) {
		err = ldberrors.NewErrCorrupted(t.fd,
			fmt.Errorf("the table is truncated before offset %d", offset+int64(len(b))))
	}
	return n, err
}

// closeOnUnlock is a storage that closes when its database does. goleveldb closes only a storage that
// it has opened itself. For any other, releasing the lock is the last thing that it does.
type closeOnUnlock struct{ storage.Storage }

func (s closeOnUnlock) Lock() (storage.Locker, error) {
	lock, err := s.Storage.Lock()
	if err != nil {
		return nil, err
	}
	return closingLock{lock, s.Storage}, nil
}

type closingLock struct {
	storage.Locker
	stor storage.Storage
}

func (l closingLock) Unlock() {
	l.Locker.Unlock()
	_ = l.stor.Close() // only the files LOCK and LOG are still open
}
