// Package conflict detects whether any key in a range was written after a given version.
//
// Optimistic transactions need that check when they commit. As in FoundationDB's resolver, the
// answer comes from a record of recent writes. A query's cost does not depend on how many keys or
// tombstones the range contains.
//
// Most writes are never queried, because no transaction that scans is open while they are applied.
// So a write is only appended to a list, and a query reads the end of that list. If that is too
// long, the query moves it into a search tree, so that later queries take logarithmic time.
//
// The record is part of the replicated state, and every answer depends only on the log: the record
// reaches back equally far on all nodes, even after a restart or a snapshot transfer.
package conflict

import (
	"encoding/binary"
	"fmt"
	"slices"
	"sort"

	"github.com/skiffdb/skiff/internal/storage"
)

// Limits of one generation. A record consists of two generations of log entries. When the newer
// generation has reached a limit, the next entry starts a new generation, and the older generation
// is dropped. An entry that exceeds a limit by itself is not recorded; the record restarts after
// it.
const (
	MaxKeys  = 1 << 14
	MaxBytes = 4 << 20 // of keys
)

// MaxIdleEntries is the number of log entries without a query after which recording stops.
const MaxIdleEntries = 1 << 20

// maxScanned is the most writes that consecutive queries compare one by one, such as those of one
// transaction. That takes about as long as one read of the store. It affects no answer.
const maxScanned = 512

// Record tracks the keys that recent log entries have written. Recording starts with the first
// query, and stops after MaxIdleEntries entries without a query. While it is off, writes have no
// overhead. It is not safe for concurrent use.
type Record struct {
	maxKeys    int // MaxKeys, except in tests
	maxScanned int // likewise
	header
	older, newer generation

	// These fields track which parts of the record are in the store.
	savedHeader header
	savedUpTo   uint64   // entries up to this index have been saved
	dropped     []uint64 // saved entries that the next Save deletes
}

// header describes which log entries a [Record] covers. It is stored as three big-endian numbers.
type header struct {
	horizon   uint64 // all writes after this log index are recorded
	olderEnd  uint64 // the last log entry of the older generation
	lastQuery uint64 // the latest log entry that called Record.Since; 0 if recording is off
}

// generation holds the keys that a run of consecutive log entries has written.
type generation struct {
	entries     []entry // ascending
	keys, bytes int
	lastKeys    map[string]struct{} // the keys of the last entry
	scanned     int                 // how many writes the queries have compared since the last write

	// Each write is in one of these. Which one differs between nodes, and affects no answer.
	list []write // ascending by index
	tree *node
}

// write is one key of the log entry at index.
type write struct {
	key   string
	index uint64
}

// entry lists the distinct keys that one log entry has written, and their total size.
type entry struct {
	index uint64
	keys  []string
	bytes int
}

// Load reads the record of recently written keys from a state store. The store holds a header, and
// the keys of each log entry after the horizon, the index up to which writes are forgotten.
func Load(s *storage.Store) (*Record, error) {
	r := &Record{maxKeys: MaxKeys, maxScanned: maxScanned}

	data, err := s.RecentHead()
	if err != nil || data == nil {
		return r, err
	}
	if len(data) != 3*8 { // the three numbers of a header
		return nil, fmt.Errorf("%w: invalid record of recent writes", storage.ErrCorrupt)
	}

	number := func(i int) uint64 { return binary.BigEndian.Uint64(data[8*i:]) }
	r.header = header{horizon: number(0), olderEnd: number(1), lastQuery: number(2)}
	r.savedHeader = r.header

	// All dropped entries are at or below the horizon, so the iterator does not have to skip their
	// tombstones.
	err = s.RecentEntries(r.horizon+1, func(index uint64, data []byte) error {
		keys, err := decodeKeys(data)
		if err != nil {
			return fmt.Errorf("%w: recent writes of log entry %d", err, index)
		}

		g := &r.newer
		if index <= r.olderEnd {
			g = &r.older
		}
		for _, key := range keys {
			g.add(key, index)
		}
		r.savedUpTo = index
		return nil
	})
	return r, err
}

// Save adds the changes since the last Save to a batch for the store that the record was loaded
// from. The caller must write the batch, and may call Save only between log entries.
func (r *Record) Save(b *storage.Batch) {
	if r.header != r.savedHeader {
		b.SetRecentHead(r.encode())
		r.savedHeader = r.header
	}

	for _, index := range r.dropped { // log entries whose keys are no longer recorded
		b.DeleteRecentEntry(index)
	}
	r.dropped = nil

	savedBefore := r.savedUpTo
	for _, g := range []*generation{&r.older, &r.newer} {
		firstUnsaved := len(g.entries)
		for firstUnsaved > 0 && g.entries[firstUnsaved-1].index > savedBefore {
			firstUnsaved--
		}
		for _, e := range g.entries[firstUnsaved:] {
			b.SetRecentEntry(e.index, encodeKeys(e.keys))
			r.savedUpTo = e.index
		}
	}
}

// encode returns the stored form of the header, or nil if recording is off.
func (h header) encode() (data []byte) {
	if h.lastQuery == 0 {
		return nil
	}
	for _, n := range []uint64{h.horizon, h.olderEnd, h.lastQuery} {
		data = binary.BigEndian.AppendUint64(data, n)
	}
	return data
}

// Write records that the log entry at index writes key, for later range queries by [Record.Since].
// The index must not decrease from one call to the next. The record holds two generations of
// entries, and forgets the older one when the newer one is full.
func (r *Record) Write(key []byte, index uint64) {
	if r.lastQuery == 0 { // recording is off
		return
	}
	if index-r.lastQuery > MaxIdleEntries { // no queries for a long time: turn recording off
		r.restart(0)
		r.lastQuery = 0
		return
	}
	if index <= r.horizon { // restart was called during this entry; none of its writes are recorded
		return
	}

	g := &r.newer
	full := g.keys >= r.maxKeys || g.bytes >= MaxBytes
	if last := len(g.entries) - 1; full && g.entries[last].index != index {
		// The newer generation is full, and this is a new log entry: rotate the generations.
		r.drop(&r.older)
		r.horizon = r.olderEnd
		r.olderEnd = g.entries[last].index
		r.older = r.newer
		r.newer = generation{}
	}

	if e := g.add(string(key), index); len(e.keys) > r.maxKeys || e.bytes > MaxBytes {
		r.restart(index) // this entry alone is too large to record
	}
}

// restart discards all recorded writes. Afterwards the record covers only the log entries after
// index.
func (r *Record) restart(index uint64) {
	r.drop(&r.older)
	r.drop(&r.newer)
	r.horizon, r.olderEnd = index, index
}

// drop empties a generation, and queues its saved entries for deletion from the store.
func (r *Record) drop(g *generation) {
	for _, e := range g.entries {
		if e.index <= r.savedUpTo {
			r.dropped = append(r.dropped, e.index)
		}
	}
	*g = generation{}
}

// add records that the log entry at index wrote a key, and returns the entry's record. index must
// not be lower than any index in the generation.
func (g *generation) add(key string, index uint64) *entry {
	last := len(g.entries) - 1
	if last < 0 || g.entries[last].index != index {
		g.entries = append(g.entries, entry{index: index})
		g.forgetLastKeys()
		last++
	}

	e := &g.entries[last]
	g.scanned = 0
	g.lastKeys[key] = struct{}{}
	if len(g.lastKeys) > len(e.keys) { // the entry's first write of key
		g.list = append(g.list, write{key: key, index: index})
		e.keys = append(e.keys, key)
		e.bytes += len(key)
		g.keys++
		g.bytes += len(key)
	}
	return e
}

// forgetLastKeys empties lastKeys. It replaces a large map, because clear takes as long as the map
// has ever been large.
func (g *generation) forgetLastKeys() {
	const maxReused = 1 << 10
	if g.lastKeys == nil || len(g.lastKeys) > maxReused {
		g.lastKeys = map[string]struct{}{}
	}
	clear(g.lastKeys)
}

// writtenSince reports whether any key in [lo, hi) was written after version.
func (g *generation) writtenSince(version uint64, lo, hi string, maxScanned int) bool {
	first := sort.Search(len(g.list), func(i int) bool { return g.list[i].index > version })
	g.scanned += len(g.list) - first
	if g.scanned > maxScanned {
		for _, w := range g.list[first:] {
			put(&g.tree, w.key, w.index)
		}
		g.list = g.list[:first]
	}

	inRange := func(w write) bool { return lo <= w.key && w.key < hi }
	return slices.ContainsFunc(g.list[first:], inRange) || g.tree.newestIn(&lo, &hi) > version
}

// Answer is the result of a query.
type Answer uint8

// The answers.
const (
	Unchanged Answer = iota
	Changed
	TooOld // the record does not reach back to the version
)

// Since reports whether any key in [start, limit) was written after version. index is the log entry
// that makes the query. Its own earlier writes count too.
func (r *Record) Since(version uint64, start, limit []byte, index uint64) Answer {
	if r.lastQuery == 0 { // recording is off; start it
		r.restart(index)
	}
	r.lastQuery = index

	if version < r.horizon { // writes up to the horizon are not recorded
		return TooOld
	}
	lo, hi := string(start), string(limit)
	if r.newer.writtenSince(version, lo, hi, r.maxScanned) || r.older.writtenSince(version, lo, hi, r.maxScanned) {
		return Changed
	}
	return Unchanged
}

// encodeKeys concatenates keys, each preceded by its length as a uvarint.
func encodeKeys(keys []string) []byte {
	size := 0
	for _, key := range keys {
		size += binary.MaxVarintLen32 + len(key)
	}

	data := make([]byte, 0, size)
	for _, key := range keys {
		data = append(binary.AppendUvarint(data, uint64(len(key))), key...)
	}
	return data
}

func decodeKeys(data []byte) (keys []string, err error) {
	for len(data) > 0 {
		n, width := binary.Uvarint(data)
		if width <= 0 || n > uint64(len(data)-width) {
			return nil, storage.ErrCorrupt
		}
		data = data[width:]
		keys = append(keys, string(data[:n]))
		data = data[n:]
	}
	return keys, nil
}
