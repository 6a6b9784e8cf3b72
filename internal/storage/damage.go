package storage

import (
	"errors"
	"fmt"
	"path/filepath"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb"
	ldberrors "github.com/syndtr/goleveldb/leveldb/errors"
	"github.com/syndtr/goleveldb/leveldb/storage"
)

// DamageError reports a file that is corrupt or unreadable. It matches [ErrCorrupt].
type DamageError struct {
	File string // the file's path, or the store's directory if goleveldb names no file
	Err  error
}

func (e *DamageError) Error() string   { return fmt.Sprintf("%s: %v", e.File, e.Err) }
func (e *DamageError) Unwrap() []error { return []error{ErrCorrupt, e.Err} }

// asDamageError converts goleveldb's corruption errors to a [*DamageError]. dir is the store's
// directory. Other errors are returned unchanged.
func asDamageError(dir string, err error) error {
	if err == nil || err == leveldb.ErrNotFound { // fast path
		return err
	}
	var converted *DamageError
	var dbErr *ldberrors.ErrCorrupted
	var storageErr *storage.ErrCorrupted
	switch {
	case errors.As(err, &converted):
		return err
	case errors.As(err, &dbErr):
		var missing *ldberrors.ErrMissingFiles
		if errors.As(dbErr.Err, &missing) && len(missing.Fds) > 0 {
			return &DamageError{filepath.Join(dir, missing.Fds[0].String()), errMissing}
		}
		return &DamageError{filePath(dir, dbErr.Fd), dbErr.Err}
	case errors.As(err, &storageErr):
		return &DamageError{filePath(dir, storageErr.Fd), storageErr.Err}
	case errors.Is(err, ErrCorrupt):
		return &DamageError{dir, err}
	}
	return err
}

// OnDamage sets a callback that is called each time a read, a write or a scrub detects corruption.
// fn must neither block nor use the store. It may be nil.
func (s *Store) OnDamage(fn func(error)) { s.onDamage.fn.Store(&fn) }

// damageHook holds the callback of [Store.OnDamage].
type damageHook struct{ fn atomic.Pointer[func(error)] }

// report calls the callback if err matches ErrCorrupt.
func (h *damageHook) report(err error) {
	if fn := h.fn.Load(); fn != nil && *fn != nil && errors.Is(err, ErrCorrupt) {
		(*fn)(err)
	}
}

// checkDamage converts err with asDamageError, and reports corruption to the [Store.OnDamage]
// callback.
func (s *Store) checkDamage(err error) error {
	if err == nil || err == leveldb.ErrNotFound {
		return err
	}
	err = asDamageError(s.path, err)
	s.onDamage.report(err)
	return err
}

// filePath returns the path of a goleveldb file in dir, or dir itself if fd is zero.
func filePath(dir string, fd storage.FileDesc) string {
	if fd.Zero() {
		return dir
	}
	return filepath.Join(dir, fd.String())
}
