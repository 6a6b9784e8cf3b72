package storage

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/syndtr/goleveldb/leveldb/opt"
)

// NewStateName returns a new, random name for a state store.
func NewStateName() string {
	b := make([]byte, 8)
	rand.Read(b) // never fails, see its documentation
	return statePrefix + hex.EncodeToString(b)
}

// OpenCurrent opens the current state store in root, or creates an empty store if root never had
// one. It removes all other stores, such as those left by an interrupted snapshot transfer.
func OpenCurrent(root Root, o *opt.Options) (*Store, error) {
	states, err := root.List()
	if err != nil {
		return nil, err
	}

	current, err := CurrentState(root)
	if err == nil && current == "" {
		current = NewStateName()
		err = root.SetCurrent(current)
	}
	if err != nil {
		return nil, err
	}

	for _, name := range states {
		if name == current {
			continue
		}
		if err := root.Remove(name); err != nil {
			return nil, err
		}
	}

	return Open(root, current, o)
}

// CurrentState returns the name of the current state store in root, or "" if root never had one.
// After a crash during the first start, the named store may not exist yet.
func CurrentState(root Root) (string, error) {
	states, err := root.List()
	if err != nil {
		return "", err
	}
	current, err := root.Current()

	damaged := func(format string, args ...any) error {
		return &DamageError{root.Path(CurrentFile), fmt.Errorf(format, args...)}
	}
	switch {
	case errors.Is(err, fs.ErrNotExist) && len(states) == 0:
		return "", nil
	case errors.Is(err, fs.ErrNotExist):
		return "", damaged("is missing")
	case err != nil:
		return "", err
	case !IsStateName(current):
		return "", damaged("names %q", current)
	case len(states) > 0 && !slices.Contains(states, current):
		// A crash cannot cause this. Fail, so that the other stores remain for inspection.
		return "", damaged("names %q, which is not there", current)
	}
	return current, nil
}
