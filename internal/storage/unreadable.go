package storage

import (
	"errors"
	"io/fs"
	"syscall"

	"github.com/syndtr/goleveldb/leveldb/storage"
)

// errMissing is the cause of a [DamageError] for a table that is in use, and has no file.
var errMissing = errors.New("is missing")

// IsUnreadable reports whether an error is damage that a failed read has shown, not wrong bytes.
// Unlike wrong bytes, that can be transient, as when shared storage is offline for a moment.
func IsUnreadable(err error) bool {
	return errors.Is(err, ErrCorrupt) && (isMediumError(err) || errors.Is(err, errMissing))
}

// isMediumError reports whether the disk or the file system could not return stored data. ZFS and
// btrfs report their checksum errors as EIO, ext4 and XFS those of metadata as EBADMSG.
func isMediumError(err error) bool {
	return errors.Is(err, syscall.EIO) || errors.Is(err, syscall.EBADMSG)
}

// unreadable converts the error of opening or reading a file to a [DamageError] if the content is
// lost. It returns other errors, such as a lack of descriptors, unchanged.
func unreadable(place string, fd storage.FileDesc, err error) error {
	switch {
	case isMediumError(err):
		return &DamageError{fileOf(place, fd), err}
	case fd.Type == storage.TypeTable && errors.Is(err, fs.ErrNotExist):
		return &DamageError{fileOf(place, fd), errMissing}
	}
	return err
}

// readFailed is unreadable for this state, and reports the damage. A compaction has no caller that
// could do so: goleveldb retries it silently.
func (s *prefixSafe) readFailed(fd storage.FileDesc, err error) error {
	err = unreadable(s.place, fd, err)
	s.onDamage.report(err)
	return err
}

// tableReader is an open table whose read errors count as damage.
type tableReader struct {
	storage.Reader
	state *prefixSafe
	fd    storage.FileDesc
}

// ReadAt implements io.ReaderAt. goleveldb reads tables in no other way.
func (r tableReader) ReadAt(b []byte, at int64) (int, error) {
	n, err := r.Reader.ReadAt(b, at)
	if err != nil {
		err = r.state.readFailed(r.fd, err)
	}
	return n, err
}
