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

// DamageError is the error for a file that does not have the content that was written, or cannot
// be read. It matches [ErrCorrupt].
type DamageError struct {
	File string // its path, or that of the state if goleveldb does not name the file
	Err  error
}

func (e *DamageError) Error() string   { return fmt.Sprintf("%s: %v", e.File, e.Err) }
func (e *DamageError) Unwrap() []error { return []error{ErrCorrupt, e.Err} }

// damaged converts goleveldb's errors about damage in the state at place to a DamageError. It
// returns other errors unchanged.
func damaged(place string, err error) error {
	if err == nil || err == leveldb.ErrNotFound { // the frequent cases
		return err
	}
	var known *DamageError
	var ldb *ldberrors.ErrCorrupted
	var stor *storage.ErrCorrupted
	switch {
	case errors.As(err, &known):
		return err
	case errors.As(err, &ldb):
		var missing *ldberrors.ErrMissingFiles
		if errors.As(ldb.Err, &missing) && len(missing.Fds) > 0 {
			return &DamageError{filepath.Join(place, missing.Fds[0].String()), errMissing}
		}
		return &DamageError{fileOf(place, ldb.Fd), ldb.Err}
	case errors.As(err, &stor):
		return &DamageError{fileOf(place, stor.Fd), stor.Err}
	case errors.Is(err, ErrCorrupt):
		return &DamageError{place, err}
	}
	return err
}

// OnDamage sets the function that is called each time a read, a write or a scrub meets damage. It
// must neither block nor use the store. fn may be nil.
func (s *Store) OnDamage(fn func(error)) { s.onDamage.fn.Store(&fn) }

// damageHook has the function of [Store.OnDamage].
type damageHook struct{ fn atomic.Pointer[func(error)] }

// report calls the function if err is damage.
func (h *damageHook) report(err error) {
	if fn := h.fn.Load(); fn != nil && *fn != nil && errors.Is(err, ErrCorrupt) {
		(*fn)(err)
	}
}

// damaged is the function damaged for this store, and reports the damage.
func (s *Store) damaged(err error) error {
	if err == nil || err == leveldb.ErrNotFound {
		return err
	}
	err = damaged(s.place, err)
	s.onDamage.report(err)
	return err
}

func fileOf(place string, fd storage.FileDesc) string {
	if fd.Zero() {
		return place
	}
	return filepath.Join(place, fd.String())
}
