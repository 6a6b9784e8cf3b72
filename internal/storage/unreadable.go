package storage

import (
	"errors"
	"io/fs"
	"syscall"

	"github.com/syndtr/goleveldb/leveldb/storage"
)

// errMissing is the cause of a [DamageError] for a live table whose file does not exist.
var errMissing = errors.New("is missing")

// IsUnreadable reports whether err is a corruption error that was caused by an I/O error or a
// missing file, and not by wrong bytes. Such an error can be transient, for example while shared
// storage is offline.
func IsUnreadable(err error) bool {
	return errors.Is(err, ErrCorrupt) && (isMediumError(err) || errors.Is(err, errMissing))
}

// isMediumError reports whether the disk or the file system could not return stored data. ZFS and
// btrfs report checksum errors as EIO. ext4 and XFS report metadata checksum errors as EBADMSG.
func isMediumError(err error) bool {
	return errors.Is(err, syscall.EIO) || errors.Is(err, syscall.EBADMSG)
}

// asReadDamage converts an error from opening or reading a file to a [DamageError] if it means that
// data is lost. Other errors, such as running out of file descriptors, are returned unchanged.
func asReadDamage(dir string, fd storage.FileDesc, err error) error {
	switch {
	case isMediumError(err):
		return &DamageError{filePath(dir, fd), err}
	case fd.Type == storage.TypeTable && errors.Is(err, fs.ErrNotExist):
		return &DamageError{filePath(dir, fd), errMissing}
	}
	return err
}

// readFailed converts err with asReadDamage, and reports corruption to the [Store.OnDamage]
// callback. It must report here, because a background compaction has no caller: goleveldb retries
// it silently.
func (s *crashSafeStorage) readFailed(fd storage.FileDesc, err error) error {
	err = asReadDamage(s.path, fd, err)
	s.onDamage.report(err)
	return err
}

// tableReader is an open table file that passes its read errors to readFailed.
type tableReader struct {
	storage.Reader
	stor *crashSafeStorage
	fd   storage.FileDesc

	indexBytes int64 // its part of stor.indexBytes
}

// Close implements io.Closer.
func (r tableReader) Close() error {
	r.stor.indexBytes.Add(-r.indexBytes)
	return r.Reader.Close()
}

// ReadAt implements io.ReaderAt. goleveldb reads tables only through this method.
func (r tableReader) ReadAt(b []byte, at int64) (int, error) {
	n, err := r.Reader.ReadAt(b, at)
	if err != nil {
		err = r.stor.readFailed(r.fd, err)
	}
	return n, err
}
