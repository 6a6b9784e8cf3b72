// Package walfile stores the Raft log in segment files. It uses the file format and the segment
// package of github.com/hashicorp/raft-wal.
//
// [Log] replaces raft-wal's top-level package. That package links coreos/etcd, which redirects the
// output of the standard log package in every program that imports it.
//
// [Meta] and [NewFiler] detect corruption that raft-wal misses. raft-wal treats the first invalid
// data in a tail as the end of the log, and deletes segments that the metadata does not list, or
// lists wrongly. So a flipped bit could silently lose the whole log.
package walfile

import (
	"errors"
	"fmt"
	"hash/crc32"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// ErrDamaged means that a file of the log is corrupt.
var ErrDamaged = errors.New("corrupt raft-wal file")

// DamageError is the error for a damaged file. It matches [ErrDamaged].
type DamageError struct {
	File string
	Err  error
}

func (e *DamageError) Error() string   { return fmt.Sprintf("%s: %v", e.File, e.Err) }
func (e *DamageError) Unwrap() []error { return []error{ErrDamaged, e.Err} }

func damaged(file, format string, args ...any) error {
	return &DamageError{file, fmt.Errorf(format, args...)}
}
