package raftlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"strings"
	"syscall"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// checksumSize is the size of the checksum that is appended to an entry's Extensions, or to a value
// in the stable store.
const checksumSize = 4

// checkedLog adds a checksum to each entry when it is stored, and verifies it when the entry is
// read, because bbolt does not checksum its data. The checksum is appended to the entry's
// Extensions, which raft reserves for middleware around a log store.
//
// bbolt panics on some kinds of corruption. It also memory-maps its file, so a read error of the
// disk causes a memory fault. checkedLog converts both to errors.
type checkedLog struct {
	raft.LogStore
	file string // for error messages
}

// FirstIndex implements raft.LogStore.
func (c checkedLog) FirstIndex() (uint64, error) { return c.readIndex(c.LogStore.FirstIndex) }

// LastIndex implements raft.LogStore.
func (c checkedLog) LastIndex() (uint64, error) { return c.readIndex(c.LogStore.LastIndex) }

// readIndex calls read, which is FirstIndex or LastIndex of the underlying store, and converts a
// panic or a memory fault to an error.
func (c checkedLog) readIndex(read func() (uint64, error)) (index uint64, err error) {
	err = errs.CatchCorruption(func() (err error) {
		index, err = read()
		return err
	})
	return index, inFile(c.file, err)
}

// StoreLog implements raft.LogStore.
func (c checkedLog) StoreLog(l *raft.Log) error { return c.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore.
func (c checkedLog) StoreLogs(logs []*raft.Log) error {
	checksummed := make([]*raft.Log, len(logs))
	for i, l := range logs {
		checksummed[i] = appendEntryChecksum(l)
	}
	return inFile(c.file, errs.CatchCorruption(func() error { return c.LogStore.StoreLogs(checksummed) }))
}

// DeleteRange implements raft.LogStore.
func (c checkedLog) DeleteRange(first, last uint64) error {
	return inFile(c.file, errs.CatchCorruption(func() error { return c.LogStore.DeleteRange(first, last) }))
}

// inFile prefixes an error with the file's path. raft.ErrLogNotFound is returned unchanged, because
// raft compares it with ==.
func inFile(file string, err error) error {
	if err == nil || err == raft.ErrLogNotFound {
		return err
	}
	return fmt.Errorf("%s: %w", file, withErrno(err))
}

// withErrno makes errors.Is match a syscall.Errno that err contains only as text. bbolt returns
// such errors when it cannot grow or map its file.
func withErrno(err error) error {
	if errno := syscall.Errno(0); errors.As(err, &errno) {
		return err
	}
	for _, errno := range []syscall.Errno{syscall.ENOSPC, syscall.EDQUOT, syscall.EROFS, syscall.EIO, syscall.ENOMEM} {
		if strings.HasSuffix(err.Error(), errno.Error()) {
			return textError{err, errno}
		}
	}
	return err
}

// textError wraps an error together with the errno that its text ends with.
type textError struct {
	error
	errno syscall.Errno
}

func (e textError) Unwrap() []error { return []error{e.error, e.errno} }

// GetLog implements raft.LogStore. It verifies and strips the checksum, and returns an
// [errs.ErrCorrupt] for an entry that does not decode or match.
func (c checkedLog) GetLog(index uint64, l *raft.Log) error {
	err := errs.CatchCorruption(func() error { return c.LogStore.GetLog(index, l) })
	switch {
	case undecodable(err):
		return errs.Corruptf("%s: entry %d: %w", c.file, index, err)
	case err != nil:
		return inFile(c.file, err)
	}

	if !stripEntryChecksum(l) || l.Index != index {
		return errs.Corruptf("%s: entry %d does not match its checksum", c.file, index)
	}
	return nil
}

// appendEntryChecksum returns a copy of an entry with its checksum appended. It copies because
// other goroutines may be reading the entry.
func appendEntryChecksum(l *raft.Log) *raft.Log {
	s := *l
	s.Extensions = append(make([]byte, 0, len(l.Extensions)+checksumSize), l.Extensions...)
	s.Extensions = binary.BigEndian.AppendUint32(s.Extensions, entryChecksum(l))
	return &s
}

// stripEntryChecksum strips the checksum from an entry, and reports whether it matches.
func stripEntryChecksum(l *raft.Log) bool {
	end := len(l.Extensions) - checksumSize
	if end < 0 {
		return false
	}

	sum := binary.BigEndian.Uint32(l.Extensions[end:])
	l.Extensions = l.Extensions[:end:end]
	if end == 0 {
		l.Extensions = nil // restore the original nil
	}

	// An entry of data format 2 has a different checksum, and no other Extensions.
	return sum == entryChecksum(l) || end == 0 && sum == oldFormatChecksum(l)
}

// entryChecksum returns the CRC-32C of the entry's fields that are equal on all nodes.
func entryChecksum(l *raft.Log) uint32 {
	const fixedSize = 8 + 8 + 1 + 4 // index, term, type, length of Extensions
	head := binary.BigEndian.AppendUint64(make([]byte, 0, fixedSize+len(l.Extensions)), l.Index)
	head = binary.BigEndian.AppendUint64(head, l.Term)
	head = binary.BigEndian.AppendUint32(append(head, byte(l.Type)), uint32(len(l.Extensions)))
	head = append(head, l.Extensions...)
	return crc32.Update(crc32.Checksum(head, castagnoli), castagnoli, l.Data)
}

// checkedStable stores each value with a checksum that covers the key and the value.
type checkedStable struct {
	raft.StableStore
	file string // for error messages
}

// appendValueChecksum returns a copy of value, followed by the CRC-32C of key and value.
func appendValueChecksum(key, value []byte) []byte {
	sum := crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, value)
	return binary.BigEndian.AppendUint32(bytes.Clone(value), sum)
}

// stripValueChecksum is the inverse of appendValueChecksum. It returns an error if the checksum
// does not match.
func stripValueChecksum(file string, key, stored []byte) ([]byte, error) {
	value := stored[:max(0, len(stored)-checksumSize)]
	if !bytes.Equal(stored, appendValueChecksum(key, value)) {
		return nil, errs.Corruptf("%s: %q does not match its checksum", file, key)
	}
	return value, nil
}

// Set implements raft.StableStore.
func (c checkedStable) Set(key, value []byte) error {
	return inFile(c.file, errs.CatchCorruption(func() error {
		return c.StableStore.Set(key, appendValueChecksum(key, value))
	}))
}

// SetUint64 implements raft.StableStore.
func (c checkedStable) SetUint64(key []byte, value uint64) error {
	return c.Set(key, binary.BigEndian.AppendUint64(nil, value))
}

// Get implements raft.StableStore. The error for a missing key is returned unchanged, because raft
// compares its text.
func (c checkedStable) Get(key []byte) (value []byte, err error) {
	var stored []byte
	err = errs.CatchCorruption(func() (err error) {
		stored, err = c.StableStore.Get(key)
		return err
	})
	if err != nil {
		return nil, err
	}
	return stripValueChecksum(c.file, key, stored)
}

// GetUint64 implements raft.StableStore.
func (c checkedStable) GetUint64(key []byte) (uint64, error) {
	value, err := c.Get(key)
	if err != nil {
		return 0, err
	}
	if len(value) != 8 {
		return 0, errs.Corruptf("%s: %q has %d bytes", c.file, key, len(value))
	}
	return binary.BigEndian.Uint64(value), nil
}
