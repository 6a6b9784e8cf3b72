package table

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/statemachine/indexing"
)

// indexInTx is what a transaction remembers about an index, so that the cost of a call does not grow
// with the number of earlier writes.
type indexInTx struct {
	mu       sync.Mutex
	position int                        // up to which own has the transaction's writes
	own      map[string]ownRow          // the rows that the transaction has written
	ownByKey map[string]map[string]bool // the same rows, by their index keys

	uniqueEntries map[string][]entry // the snapshot's entries by unique key; see readUniqueKeys

	unindexed atomic.Pointer[unindexedRows] // of the snapshot; not guarded by mu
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
			own:           map[string]ownRow{},
			ownByKey:      map[string]map[string]bool{},
			uniqueEntries: map[string][]entry{},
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

// readUniqueKeys reads the snapshot's entries of keys for checkUnique, usually in one request.
func (x *rawIndex) readUniqueKeys(tx *skiff.Tx, keys []string) error {
	s := x.stateIn(tx)
	s.mu.Lock()
	defer s.mu.Unlock()

	found := map[string][]entry{}
	var missing []string
	for _, key := range keys {
		if _, known := s.uniqueEntries[key]; !known {
			found[key] = nil
			missing = append(missing, key)
		}
	}
	if len(missing) == 0 {
		return nil
	}

	state, err := x.readState(tx, ignoreUnindexed, missing, nil)
	if err != nil {
		return err
	}
	for i, key := range missing {
		c := x.newCursor(tx, entriesOfKey(key))
		found[key], err = c.takeFromHolders(state.holders[i], math.MaxInt)
		c.release()
		if err != nil {
			return err
		}
	}

	// The check ignores a row on which the function fails, or no write could repair that row.
	unindexed, err := x.unindexedRows(tx, state, func(key, _ string) bool {
		_, wanted := found[key]
		return wanted
	})
	if err != nil {
		return err
	}
	if len(unindexed.entries) > 0 {
		for _, key := range missing {
			found[key] = append(found[key], unindexed.in(entriesOfKey(key))...)
		}
	}

	maps.Copy(s.uniqueEntries, found)
	return nil
}

// checkUnique returns a *DuplicateError if the row would take one of keys from another row. choosesTTL
// means that the write gives the row a TTL, or makes it permanent, by Table.WithExpiry.
func (d declaration) checkUnique(tx *skiff.Tx, keys []string, choosesTTL bool) error {
	x := d.index
	if err := x.readUniqueKeys(tx, keys); err != nil {
		return err
	}

	isRow := func(e entry) bool { return e.row == d.row }
	for _, key := range keys {
		holders, err := x.currentHolders(tx, key)
		if err != nil {
			return err
		}
		others, err := x.liveRows(tx, slices.DeleteFunc(slices.Clone(holders), isRow))
		if err != nil {
			return err
		}
		if len(others) == 0 {
			continue
		}

		keeps := false
		if i := slices.IndexFunc(holders, isRow); i >= 0 {
			if keeps, err = d.mayKeep(tx, holders[i], choosesTTL); err != nil {
				return err
			}
		}
		if !keeps {
			return x.rows.duplicate(key, others[0], d.row)
		}
	}
	return nil
}

// mayKeep reports whether the row may keep a key that it shares, so that a duplicate blocks no other
// change. It must not extend its deadline: a writer whose clock is ahead may have taken the key.
func (d declaration) mayKeep(tx *skiff.Tx, e entry, choosesTTL bool) (bool, error) {
	x := d.index
	if e.value == nil {
		// A put of a row in the read set must choose a TTL. If it does not, a record stands in.
		untracked := 1
		if choosesTTL {
			untracked = 0
		} else if _, err := recordsIn(tx).Has(x.recordOfKeys(e)); err != nil {
			return false, err
		}

		found, err := indexHooks.ReadSnapshot(tx, nil, x.unreadRows([]entry{e}), untracked)
		if err != nil {
			return false, err
		}
		e.value = found[0].Value
	}

	before, err := x.rows.evaluate(e.row, e.value)
	if err := cmp.Or(err, x.compare(e, before)); err != nil {
		return false, err
	}
	return before.undecodable || !before.expired && !d.deadline.After(before.deadline), nil
}

// recordOfKeys returns a record whose version changes whenever the keys of an entry's row do. The list
// of an unindexed row does not: it is the same for all values.
func (x *rawIndex) recordOfKeys(e entry) []byte {
	if e.stored {
		return x.id.Key(indexing.KindList, e.row)
	}
	return x.id.Key(indexing.KindUnindexedCount, "")
}

// currentHolders returns the entries of a key that readUniqueKeys has read, with the transaction's
// writes.
func (x *rawIndex) currentHolders(tx *skiff.Tx, key string) ([]entry, error) {
	own, isOwn, err := x.ownEntries(tx, entriesOfKey(key))
	if err != nil {
		return nil, err
	}

	s := x.stateIn(tx)
	s.mu.Lock()
	stored := slices.Clone(s.uniqueEntries[key])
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
