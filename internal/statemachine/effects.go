package statemachine

import (
	"encoding/binary"
	"fmt"
	"sync/atomic"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
)

// Watches reconstruct the change history from the Raft log. The log alone does not show which
// writes were skipped: writes whose condition failed, whose caller lacked permission, or that were
// duplicates. So the state store keeps a "no effect" record for each entry with skipped writes.

// HistoryLength is the number of most recent log entries for which skipped writes are recorded.
const HistoryLength = 1 << 20

// skippedWrites tracks which log entries have a "no effect" record. That record lists the entry's
// rejected and duplicate writes, which watches must omit. The tracking lets old records be deleted.
// The deletions are deterministic: they depend only on the log.
type skippedWrites struct {
	recorded [HistoryLength / 64]uint64 // a bit for each index modulo HistoryLength
	upTo     uint64                     // the last index that was passed to advance
	latest   *atomic.Uint64             // no entry after this index has a record
}

// loadSkippedWrites finds out which of the last HistoryLength log entries have a stored record of
// skipped (rejected or duplicate) writes. latest points to Machine.lastSkipped.
func loadSkippedWrites(store *storage.Store, applied uint64, latest *atomic.Uint64) (*skippedWrites, error) {
	s := &skippedWrites{upTo: applied, latest: latest}
	oldest := applied - min(applied, HistoryLength-1)
	return s, store.EachNoEffect(oldest, func(index uint64) { s.markRecorded(index) })
}

// markRecorded notes that the store has a record of skipped writes for the log entry at index.
// s.recorded is a circular bitmap with one bit per log entry.
func (s *skippedWrites) markRecorded(index uint64) {
	s.recorded[index%HistoryLength/64] |= 1 << (index % 64)
	s.latest.Store(max(index, s.latest.Load())) // never decrease: readers use it while a new store is loaded
}

// advance deletes the records of skipped writes that fall out of the last HistoryLength log entries
// when the entry at index is applied.
func (s *skippedWrites) advance(index uint64, changes *storage.Batch) {
	for ; s.upTo < index; s.upTo++ {
		next := s.upTo + 1
		// Entry next reuses the bit of entry next-HistoryLength.
		word := &s.recorded[next%HistoryLength/64]
		bit := uint64(1) << (next % 64)
		if *word&bit != 0 {
			*word &^= bit
			changes.DeleteNoEffect(next - HistoryLength)
		}
	}
}

// record stores which writes of the log entry at index had no effect, by their positions in the
// command. Empty positions mean that all its writes were skipped.
func (s *skippedWrites) record(index uint64, positions []int, changes *storage.Batch) {
	s.markRecorded(index)
	changes.SetNoEffect(index, encodePositions(positions))
}

// encodePositions delta-encodes ascending positions as uvarints. An empty encoding means all
// positions.
func encodePositions(positions []int) []byte {
	b := []byte{}
	last := 0
	for _, p := range positions {
		b = binary.AppendUvarint(b, uint64(p-last))
		last = p
	}
	return b
}

// dropPositions zeroes the writes at the positions in b, which are delta-encoded uvarints. An empty
// b means all writes.
func dropPositions(writes []command.Write, b []byte) error {
	if len(b) == 0 {
		clear(writes)
		return nil
	}
	for position := uint64(0); len(b) > 0; {
		delta, width := binary.Uvarint(b)
		if width <= 0 || delta >= uint64(len(writes)) || position+delta >= uint64(len(writes)) {
			return fmt.Errorf("%w: invalid record of skipped writes", storage.ErrCorrupt)
		}
		position += delta
		writes[position] = command.Write{}
		b = b[width:]
	}
	return nil
}

// ClearSkippedWrites takes the writes of the applied log entry at index, and zeroes those that had
// no effect. The other writes keep their positions. known is false if the entry is older than
// HistoryLength, so that its record may be gone.
func (m *Machine) ClearSkippedWrites(index uint64, writes []command.Write) (known bool, err error) {
	if index <= m.lastSkipped.Load() { // avoids a read for most entries; watches call this for every entry
		err = m.Read(func(store *storage.Store) error {
			data, found, err := store.NoEffect(index)
			if err != nil || !found {
				return err
			}
			return dropPositions(writes, data)
		})
	}
	return index+HistoryLength > m.Applied(), err // checked last: the record may be deleted during the read
}
