package statemachine

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/statemachine/conflict"
	"github.com/skiffdb/skiff/internal/statemachine/overlay"
	"github.com/skiffdb/skiff/internal/storage"
)

// checkConditions evaluates conditions against the store plus the batch's writes so far. It returns
// a rejection for the first condition that fails, or nil if all hold. It never iterates over a
// range: the number of tombstones that goleveldb must skip differs between nodes, and neither the
// result nor the cost may depend on it.
func (b *batch) checkConditions(conditions []command.Condition) (*command.Rejection, error) {
	for i, c := range conditions {
		holds, tooOld, err := b.holds(c)
		if err != nil {
			return nil, err
		}
		if !holds {
			return &command.Rejection{Condition: uint32(i), TooOld: tooOld}, nil
		}
	}
	return nil, nil
}

// holds evaluates one condition. tooOld means that a range condition fails because the record of
// recent writes does not reach back to its version.
func (b *batch) holds(c command.Condition) (holds, tooOld bool, err error) {
	switch c.Kind {
	case command.CondRange: // was any key in [c.Key, c.Limit) written after c.Version?
		answer := b.m.recent.Since(c.Version, c.Key, c.Limit, b.last.Index)
		return answer == conflict.Unchanged, answer == conflict.TooOld, nil
	case command.CondVersion:
		version, err := b.version(c.Key)
		return version == c.Version, false, err
	case command.CondPresent:
		version, err := b.version(c.Key)
		return version != 0, false, err
	case command.CondLease:
		info, err := b.info(c.Key)
		return info.Lease == c.Version, false, err
	case command.CondValue:
		holds, err := b.hasValue(c.Key, c.Value)
		return holds, false, err
	}
	return false, false, fmt.Errorf("condition of kind %d", c.Kind)
}

// pendingWrites returns an overlay of the batch's writes so far.
func (b *batch) pendingWrites() *overlay.Overlay {
	if b.pending == nil {
		b.pending = overlay.New()
		for _, w := range b.writes {
			w.addTo(b.pending)
		}
		b.writes = nil
	}
	return b.pending
}

// get returns the value and the version of a key, including the batch's own writes. The version is
// 0 if the key does not exist.
func (b *batch) get(key []byte) (value []byte, version uint64, err error) {
	value, header, err := b.getWithHeader(key)
	return value, header.Version, err
}

// getWithHeader is like get, but returns the value's whole header.
func (b *batch) getWithHeader(key []byte) (value []byte, header storage.Header, err error) {
	pending, inBatch, err := b.pendingWrites().Get(key)
	switch {
	case !inBatch:
		value, header, err = b.store.GetWithHeader(key, nil)
	case err == nil: // otherwise the batch has deleted the key
		value, header, err = storage.DecodeValue(pending)
	}
	if errors.Is(err, leveldb.ErrNotFound) {
		return nil, storage.Header{}, nil
	}
	return value, header, err
}

// version returns the version of a key, like get, but tries the version cache first.
func (b *batch) version(key []byte) (uint64, error) {
	info, err := b.info(key)
	return info.Version, err
}

// info is like version, but returns all that the version cache holds.
func (b *batch) info(key []byte) (keyInfo, error) {
	info, cached := b.m.versions.get(key)
	if cached {
		return info, nil
	}
	pending, inBatch, err := b.pendingWrites().Get(key)
	switch {
	case !inBatch:
		info.Header, info.size, err = b.store.Header(key)
	case err == nil: // otherwise the batch has deleted the key
		var value []byte
		value, info.Header, err = storage.DecodeValue(pending)
		info.size = len(value)
	}
	if err != nil && !errors.Is(err, leveldb.ErrNotFound) {
		return keyInfo{}, err
	}
	b.m.versions.add(key, info)
	return info, nil
}

// hasValue reports whether a key exists and its value equals want. A value of a different size is
// read at most once, because its size is cached. So the cost is proportional to the size of the
// condition.
func (b *batch) hasValue(key, want []byte) (bool, error) {
	info, cached := b.m.versions.get(key)
	if cached && (info.Version == 0 || info.size != len(want)) {
		return false, nil
	}
	value, header, err := b.getWithHeader(key)
	if err == nil && !cached {
		b.m.versions.add(key, keyInfo{Header: header, size: len(value)})
	}
	return header.Version != 0 && bytes.Equal(value, want), err
}
