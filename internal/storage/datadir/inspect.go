package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"github.com/gofrs/flock"
)

// Hold takes a shared lock that keeps nodes from opening a data directory until release is called.
// It modifies no file. Several processes may hold a directory at the same time. The error is an
// [*InUseError], [ErrForeign] or a file system error.
func Hold(path string) (release func() error, err error) {
	path, err = Abs(path)
	if err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	if err := refuseForeign(path); err != nil {
		return nil, err
	}
	file := filepath.Join(path, lockName)
	lock := flock.New(file, flock.SetFlag(os.O_RDONLY))
	switch locked, err := lock.TryRLock(); {
	case errors.Is(err, fs.ErrNotExist):
		return func() error { return nil }, nil // a copied directory may lack LOCK; only Open creates it
	case err != nil:
		return nil, fmt.Errorf("lock data directory: %w", err)
	case !locked:
		return nil, &InUseError{Dir: path, Holder: readHolder(file)}
	}
	return lock.Close, nil
}

// IsIdentityFile reports whether name is the file that makes a directory a data directory.
func IsIdentityFile(name string) bool { return name == identityName }

// ReadIdentity reads skiff.json from any node's directory. The identity may be [Identity.Outdated].
// The error is [ErrNone], a [*MismatchError] for an unknown format, a [*CorruptError], an error of
// [Abs] or a file system error.
func ReadIdentity(path string) (Identity, error) {
	if _, err := Abs(path); err != nil {
		return Identity{}, err
	}

	file := filepath.Join(path, identityName)
	data, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return Identity{}, fmt.Errorf("%w: %w", ErrNone, err)
	}
	if err != nil {
		return Identity{}, fmt.Errorf("read identity: %w", err)
	}
	id, err := decode(data)
	switch {
	case err != nil:
		return Identity{}, &CorruptError{File: file, Err: err}
	case !isKnownFormat(id.Format):
		return id, &MismatchError{Dir: path, Field: "format", Have: strconv.Itoa(id.Format), Want: strconv.Itoa(format)}
	}
	return id, nil
}
