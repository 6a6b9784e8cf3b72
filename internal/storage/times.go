package storage

import (
	"encoding/binary"
	"fmt"
)

// VersionTime is a row of the time table, which records when versions were written. See
// internal/statemachine/times.go.
type VersionTime struct {
	Place   uint64 // the row's slot in the table
	Version uint64
	Time    int64 // microseconds since 1970
}

const versionTimeLen = 8 + 8 // bytes: Version, Time

// SetVersionTime stores when a version was written, as a row of the time table. It replaces any row
// in the same slot (row.Place).
func (b *Batch) SetVersionTime(row VersionTime) {
	value := binary.BigEndian.AppendUint64(make([]byte, 0, versionTimeLen), row.Version)
	b.b.Put(numberedKey(prefixVersionTimes, row.Place), binary.BigEndian.AppendUint64(value, uint64(row.Time)))
}

// VersionTimes returns all rows of the time table, which records when versions were written.
func (s *Store) VersionTimes() (rows []VersionTime, err error) {
	err = s.eachNumbered(prefixVersionTimes, 0, func(slot uint64, value []byte) error {
		row, err := decodeVersionTime(slot, value)
		rows = append(rows, row)
		return err
	})
	return rows, err
}

func decodeVersionTime(slot uint64, value []byte) (VersionTime, error) {
	if len(value) != versionTimeLen {
		return VersionTime{}, fmt.Errorf("%w: time table row has an invalid length of %d bytes", ErrCorrupt, len(value))
	}
	return VersionTime{
		Place:   slot,
		Version: binary.BigEndian.Uint64(value),
		Time:    int64(binary.BigEndian.Uint64(value[8:])),
	}, nil
}

// historyHead is the part of a [History] that is stored with every batch of entries. The index and
// term of the last applied entry have a key of their own.
type historyHead struct {
	sum  uint64 // running hash of all applied entries
	time int64  // latest timestamp of an entry, in microseconds since 1970
}

const historyHeadLen = 8 + 8 // bytes: sum, time

func (r historyHead) encode() []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, historyHeadLen), r.sum)
	return binary.BigEndian.AppendUint64(b, uint64(r.time))
}

// historyHead returns the running hash and the latest timestamp of the applied entries, or zero for
// an empty store.
func (s *Store) historyHead() (historyHead, error) {
	b, err := s.optionalSystem(keyHistoryHead)
	if err != nil || b == nil {
		return historyHead{}, err
	}
	return decodeHistoryHead(b)
}

func decodeHistoryHead(b []byte) (historyHead, error) {
	if len(b) != historyHeadLen {
		return historyHead{}, fmt.Errorf("%w: history record has an invalid length of %d bytes", ErrCorrupt, len(b))
	}
	return historyHead{sum: binary.BigEndian.Uint64(b), time: int64(binary.BigEndian.Uint64(b[8:]))}, nil
}
