package storage

import (
	"encoding/binary"
	"fmt"
)

// VersionTime is a row of the time table, which records when versions were written. See
// internal/statemachine/times.go.
type Written struct {
	Place   uint64 // the row's slot in the table
	Version uint64
	Time    int64 // microseconds since 1970
}

const writtenLen = 8 + 8

// SetVersionTime stores a row of the time table, replacing any row in the same slot.
func (b *Batch) SetWritten(w Written) {
	value := binary.BigEndian.AppendUint64(make([]byte, 0, writtenLen), w.Version)
	b.b.Put(numbered(written, w.Place), binary.BigEndian.AppendUint64(value, uint64(w.Time)))
}

// VersionTimes returns all rows of the time table.
func (s *Store) Written() (rows []Written, err error) {
	err = s.eachNumbered(written, 0, func(place uint64, value []byte) error {
		w, err := decodeWritten(place, value)
		rows = append(rows, w)
		return err
	})
	return rows, err
}

func decodeWritten(place uint64, value []byte) (Written, error) {
	if len(value) != writtenLen {
		return Written{}, fmt.Errorf("%w: a row of %d bytes in the table of times", ErrCorrupt, len(value))
	}
	return Written{place, binary.BigEndian.Uint64(value), int64(binary.BigEndian.Uint64(value[8:]))}, nil
}

// historyHead is the running hash and the time of a [History]. It is stored with every batch of
// entries; the position has a key of its own.
type reached struct {
	sum  uint64
	time int64
}

const reachedLen = 8 + 8

func (r reached) encode() []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, reachedLen), r.sum)
	return binary.BigEndian.AppendUint64(b, uint64(r.time))
}

// historyHead returns the stored historyHead, or zero for an empty store.
func (s *Store) reached() (reached, error) {
	b, err := s.optionalSystem(keyReached)
	if err != nil || b == nil {
		return reached{}, err
	}
	return decodeReached(b)
}

func decodeReached(b []byte) (reached, error) {
	if len(b) != reachedLen {
		return reached{}, fmt.Errorf("%w: a history of %d bytes", ErrCorrupt, len(b))
	}
	return reached{binary.BigEndian.Uint64(b), int64(binary.BigEndian.Uint64(b[8:]))}, nil
}
