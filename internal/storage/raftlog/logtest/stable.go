package logtest

import (
	"errors"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// ErrBadDisk is the error of stores that a test has broken.
var ErrBadDisk = errors.New("bad disk")

// Stable is a stable store whose writes fail with ErrBadDisk while Broken is set.
type Stable struct {
	raft.StableStore
	Broken atomic.Bool
}

// Set implements raft.StableStore.
func (s *Stable) Set(key, value []byte) error {
	if s.Broken.Load() {
		return ErrBadDisk
	}
	return s.StableStore.Set(key, value)
}

// SetUint64 implements raft.StableStore.
func (s *Stable) SetUint64(key []byte, value uint64) error {
	if s.Broken.Load() {
		return ErrBadDisk
	}
	return s.StableStore.SetUint64(key, value)
}
