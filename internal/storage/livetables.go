package storage

import (
	"cmp"
	"maps"
	"slices"
	"sync"
)

// Table is a table file (SSTable) of a state store. Newer tables have higher numbers.
type Table struct {
	Number, Size int64
	Level        int // changes when a compaction moves the table
}

// tableID identifies a table file. The number alone does not, since goleveldb can reuse it.
type tableID struct{ number, size int64 }

func (t Table) id() tableID { return tableID{number: t.Number, size: t.Size} }

// liveTables is the set of tables that the manifest lists. It is safe for concurrent use.
//
// goleveldb's property "leveldb.sstables" has the same list, but takes quadratic time: it copies
// its whole text for each table (TestUpstreamListingTablesIsQuadratic).
type liveTables struct {
	mu       sync.Mutex
	byNumber map[int64]Table
}

// apply follows a manifest record. A table that moves to another level is removed, and then added.
func (l *liveTables) apply(record []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byNumber == nil {
		l.byNumber = map[int64]Table{}
	}
	for f := range manifestFields(record) {
		number := int64(f.number)
		switch f.tag {
		case fieldAdded:
			l.byNumber[number] = Table{Number: number, Size: int64(f.size), Level: int(f.level)}
		case fieldRemoved:
			delete(l.byNumber, number)
		}
	}
}

// contains reports whether t is live, in any level.
func (l *liveTables) contains(t Table) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.byNumber[t.Number].id() == t.id()
}

// list returns the tables in any order.
func (l *liveTables) list() []Table {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.AppendSeq(make([]Table, 0, len(l.byNumber)), maps.Values(l.byNumber))
}

// Tables returns the live tables, ordered by number, or nil if the store is closed.
func (s *Store) Tables() []Table {
	if s.Closed() {
		return nil
	}
	tables := s.tables.list()
	slices.SortFunc(tables, func(a, b Table) int { return cmp.Compare(a.Number, b.Number) })
	return tables
}
