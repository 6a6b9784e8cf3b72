package table

import (
	"maps"
	"math"
	"slices"
	"sync"

	"github.com/skiffdb/skiff"
)

// indexInTx is what a transaction remembers about an index, so that the cost of a call does not grow
// with the number of earlier writes.
type indexInTx struct {
	mu       sync.Mutex
	position int                        // up to which own has the transaction's writes
	own      map[string]ownRow          // the rows that the transaction has written
	ownByKey map[string]map[string]bool // the same rows, by their index keys
	checked  map[string][]entry         // the snapshot's entries of the unique keys that were looked up
}

// ownRow is a row that the transaction has put or deleted.
type ownRow struct {
	value []byte
	keys  []string
	since int // indexInTx.position when the row was first seen
}

func (x *rawIndex) stateIn(tx *skiff.Tx) *indexInTx {
	return indexHooks.State(tx, x, func() any {
		return &indexInTx{
			own:      map[string]ownRow{},
			ownByKey: map[string]map[string]bool{},
			checked:  map[string][]entry{},
		}
	}).(*indexInTx)
}

// ownEntries returns the entries within r of the rows that the transaction has written so far, in no
// order. isOwn reports whether a row is one of them, also after further writes.
func (x *rawIndex) ownEntries(tx *skiff.Tx, r entryRange) (entries []entry, isOwn func(row string) bool, _ error) {
	if !indexHooks.HasWrites(tx) {
		return nil, func(string) bool { return false }, nil
	}

	s := x.stateIn(tx)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.follow(tx, x); err != nil {
		return nil, nil, err
	}

	keys := maps.Keys(s.ownByKey)
	if r.onlyKey != nil {
		keys = slices.Values(r.onlyKey)
	}
	for key := range keys {
		for row := range s.ownByKey[key] {
			if r.has(key, row) {
				entries = append(entries, entry{key: key, row: row, value: s.own[row].value})
			}
		}
	}

	position := s.position
	return entries, func(row string) bool { return s.wasWritten(row, position) }, nil
}

func (s *indexInTx) wasWritten(row string, position int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	own, written := s.own[row]
	return written && own.since <= position
}

// follow evaluates the rows that were written since its last call. s.mu must be held.
func (s *indexInTx) follow(tx *skiff.Tx, x *rawIndex) error {
	writes, next := indexHooks.WritesSince(tx, s.position, x.id.Prefix)
	for _, w := range writes {
		var evaluated evaluation
		var err error
		if w.Value != nil {
			if evaluated, err = x.rows.evaluate(w.Row, w.Value); err != nil {
				return err
			}
		}

		own, known := s.own[w.Row]
		if !known {
			own.since = next
		}
		for _, key := range own.keys {
			delete(s.ownByKey[key], w.Row)
		}

		own.value, own.keys = w.Value, evaluated.keys
		s.own[w.Row] = own
		for _, key := range own.keys {
			if s.ownByKey[key] == nil {
				s.ownByKey[key] = map[string]bool{}
			}
			s.ownByKey[key][w.Row] = true
		}
	}

	s.position = next
	return nil
}

// lookUp reads the snapshot's entries of unique keys for checkUnique, usually in one request.
func (x *rawIndex) lookUp(tx *skiff.Tx, keys []string) error {
	s := x.stateIn(tx)
	s.mu.Lock()
	defer s.mu.Unlock()

	found := map[string][]entry{}
	var missing []string
	for _, key := range keys {
		if _, known := s.checked[key]; !known {
			found[key] = nil
			missing = append(missing, key)
		}
	}
	if len(missing) == 0 {
		return nil
	}

	state, err := x.readState(tx, ignoreNewMarks, missing, nil)
	if err != nil {
		return err
	}
	for i, key := range missing {
		c := x.newCursor(tx, entriesOfKey(key))
		found[key], err = c.takeHeld(state.holders[i], math.MaxInt)
		c.release()
		if err != nil {
			return err
		}
	}

	if state.hasMarks {
		// The check ignores a row on which the function fails, or no write could repair that row.
		err := x.eachMarked(tx, func(r evaluatedRow) error {
			for _, key := range r.keys {
				if holders, wanted := found[key]; wanted {
					found[key] = append(holders, entry{key: key, row: r.row})
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}

	maps.Copy(s.checked, found)
	return nil
}

// checkUnique returns a *DuplicateError if a row would take one of keys from another row.
func (x *rawIndex) checkUnique(tx *skiff.Tx, row string, keys []string) error {
	if err := x.lookUp(tx, keys); err != nil {
		return err
	}

	for _, key := range keys {
		holders, err := x.currentHolders(tx, key)
		if err != nil {
			return err
		}

		// The row itself is not read, or a plain put of it would have to choose a TTL.
		if !slices.ContainsFunc(holders, func(e entry) bool { return e.row != row }) {
			continue
		}
		live, err := x.liveRows(tx, holders)
		if err != nil {
			return err
		}

		// A row may keep a key that it already shares, so that a duplicate blocks no other change.
		if len(live) > 0 && !slices.Contains(live, row) {
			return x.rows.duplicate(key, live[0], row)
		}
	}
	return nil
}

// currentHolders returns the entries of a key that lookUp has read, with the transaction's writes.
func (x *rawIndex) currentHolders(tx *skiff.Tx, key string) ([]entry, error) {
	own, isOwn, err := x.ownEntries(tx, entriesOfKey(key))
	if err != nil {
		return nil, err
	}

	s := x.stateIn(tx)
	s.mu.Lock()
	stored := slices.Clone(s.checked[key])
	s.mu.Unlock()
	return append(slices.DeleteFunc(stored, func(e entry) bool { return isOwn(e.row) }), own...), nil
}

// liveRows returns the rows of entries that have not expired. All of them join the read set, since a
// concurrent write may extend a deadline.
func (x *rawIndex) liveRows(tx *skiff.Tx, entries []entry) (live []string, _ error) {
	if err := x.readValues(tx, entries); err != nil {
		return nil, err
	}

	for _, e := range entries {
		evaluated, err := x.rows.evaluate(e.row, e.value)
		if err == nil {
			err = x.compare(e, evaluated)
		}
		if err != nil {
			return nil, err
		}
		if !evaluated.expired {
			live = append(live, e.row)
		}
	}
	return live, nil
}
