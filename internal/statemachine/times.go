package statemachine

import (
	"math/bits"
	"sync"

	"github.com/skiffdb/skiff/internal/storage"
)

// The state's time is the highest timestamp that a leader has put on an applied entry. It never
// decreases, and no decision depends on it. Times are in microseconds since 1970; 0 means that no
// entry had a timestamp.
//
// The time table maps versions to the times at which they were written. It gains a row for the
// first entry of each second, and thins out exponentially with age. A row's level is the highest
// bit in which its second differs from the previous row's second, so the row is the first in an
// aligned span of 2^level seconds. With one write per second, for example, seconds 1, 3, 5, … are
// in level 0, seconds 2, 6, 10, … in level 1, and seconds 4, 12, 20, … in level 2. Each level is a
// ring buffer of 32 rows. So for every version there is an earlier row whose distance is at most
// about 1/30 of the version's age.

const (
	microsPerSecond = 1_000_000
	// rowsPerLevel is the size of each ring buffer of the time table. There is one ring buffer per
	// bit of a Unix time in seconds, so 32 of them suffice until the year 2106.
	rowsPerLevel = 32
)

// timeTable maps sampled versions to the times at which they were written, and holds the latest
// timestamp. It is an in-memory copy of rows in the store. Reading them from the store would be
// slow: they are overwritten constantly, and goleveldb would have to skip all their old versions.
type timeTable struct {
	mu   sync.Mutex
	now  int64
	rows map[uint64]storage.VersionTime // by slot
}

// advanceTime advances the state's time to an entry's timestamp, in microseconds. For the first
// entry of each second, it adds a row to the time table, which maps versions to times.
func (b *batch) advanceTime(timestamp int64, index uint64) {
	previousTime := b.history.Time
	if timestamp <= previousTime {
		return
	}
	b.history.Time = timestamp
	second := uint64(timestamp / microsPerSecond)
	previousSecond := uint64(previousTime / microsPerSecond)
	if second > previousSecond {
		row := storage.VersionTime{Place: timeSlot(second, previousSecond), Version: index, Time: timestamp}
		b.changes.SetVersionTime(row)
		b.timeRows = append(b.timeRows, row)
	}
}

// timeSlot returns the slot of the time table that a new row overwrites. The table has one ring
// buffer per level, and higher levels are written more rarely, so they reach further back. A row's
// level is the highest bit in which its second differs from the previous row's second.
func timeSlot(second, previousSecond uint64) uint64 {
	level := bits.Len64(second^previousSecond) - 1
	// The bit at position level is 1 in all rows of the level, so only the higher bits count.
	positionInRing := (second >> (level + 1)) % rowsPerLevel
	return uint64(level)*rowsPerLevel + positionInRing
}

// advance publishes the time and the new rows of a written batch.
func (t *timeTable) advance(now int64, rows []storage.VersionTime) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.now = now
	for _, row := range rows {
		t.rows[row.Place] = row
	}
}

// replace replaces the time and all rows, when a store is loaded.
func (t *timeTable) replace(now int64, rows []storage.VersionTime) {
	bySlot := make(map[uint64]storage.VersionTime, len(rows))
	for _, row := range rows {
		bySlot[row.Place] = row
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.now, t.rows = now, bySlot
}

// lastUpTo returns the row with the highest version that is at most version.
func (t *timeTable) lastUpTo(version uint64) (last storage.VersionTime) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, row := range t.rows {
		if row.Version > last.Version && row.Version <= version {
			last = row
		}
	}
	return last
}

// Time returns the highest timestamp of an applied entry, in microseconds since 1970.
func (m *Machine) Time() int64 {
	m.times.mu.Lock()
	defer m.times.mu.Unlock()
	return m.times.now
}

// TimeOf returns approximately when an applied version was written, or 0 if that is unknown. The
// result is too early by at most one second plus 1/30 of the version's age.
func (m *Machine) TimeOf(version uint64) int64 {
	return m.times.lastUpTo(version).Time
}
