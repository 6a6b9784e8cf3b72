package table

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/tablehook"
)

// This file writes rows together with their index keys.

// openIndexes holds the open indexes of a table and of its copies. It is safe for concurrent use.
type openIndexes struct {
	mu  sync.Mutex // held by replace
	all atomic.Pointer[[]*rawIndex]
}

func (s *openIndexes) list() []*rawIndex {
	if all := s.all.Load(); all != nil {
		return *all
	}
	return nil
}

// of returns the indexes of the copy with the handle db. Each node or client may belong to another
// cluster, so it uses the index that it has opened itself. Failing that, it uses another's: if their
// clusters differ, rows get a mark and unique keys are refused.
func (s *openIndexes) of(db *skiff.DB) []*rawIndex {
	all := s.list()
	if len(all) == 0 || indexHooks.IsExtension(db) { // its rows are other rows
		return nil
	}

	isForeign := func(x *rawIndex) bool { return !indexHooks.SameConnection(x.db, db) }
	if !slices.ContainsFunc(all, isForeign) {
		return all
	}

	chosen := slices.DeleteFunc(slices.Clone(all), isForeign)
	for _, x := range slices.Backward(all) {
		if !slices.ContainsFunc(chosen, func(other *rawIndex) bool { return other.id == x.id }) {
			chosen = append(chosen, x)
		}
	}
	return chosen
}

// replace sets the index with a name for the node or client of db. nil removes it.
func (s *openIndexes) replace(db *skiff.DB, name string, x *rawIndex) {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := slices.DeleteFunc(slices.Clone(s.list()), func(other *rawIndex) bool {
		return other.id.Name == name && indexHooks.SameConnection(other.db, db)
	})
	if x != nil {
		all = append(all, x)
	}
	s.all.Store(&all)
}

// declaration holds the keys of a row in one index.
type declaration struct {
	index *rawIndex
	row   string
	keys  []string

	// before holds the keys of the value that the write replaces, if the write has read and decoded it.
	before *evaluation
}

// declare returns the keys of an encoded row in the open indexes. The index functions get the decoded
// form of v, as in a read.
func (t *Table[K, V]) declare(k, v []byte) (declared []declaration, _ error) {
	for _, x := range t.indexes.of(t.db) {
		row := string(k[len(t.prefix):])
		evaluated, err := x.rows.evaluate(row, v)
		if err != nil {
			return nil, err
		}
		if err := tablehook.CheckIndexLimits(row, evaluated.keys); err != nil {
			return nil, x.rejection(fmt.Errorf("row %.200q has %w", k, err))
		}

		if !evaluated.undecodable { // as from a copy of the table with another codec
			declared = append(declared, declaration{index: x, row: row, keys: evaluated.keys})
		}
	}
	return declared, nil
}

// replacing returns r for a write that has read the row's stored value, and whose commit validates it.
// stored is nil if the write does not know it.
func (r encodedRow) replacing(stored []byte) encodedRow {
	if stored == nil {
		return r
	}

	r.declared = slices.Clone(r.declared)
	for i, d := range r.declared {
		if before, err := d.index.rows.evaluate(d.row, stored); err == nil && !before.undecodable {
			r.declared[i].before = &before
		}
	}
	return r
}

// claims returns the unique keys that must be checked. A key that the row has already needs no check,
// unless the row can expire before the commit, and so lose the key to another.
func (d declaration) claims() []string {
	switch {
	case !d.index.unique:
		return nil
	case d.before == nil, d.index.expires:
		return d.keys
	}
	return slices.DeleteFunc(slices.Clone(d.keys), func(key string) bool { return slices.Contains(d.before.keys, key) })
}

func (d declaration) hasClaims() bool { return len(d.claims()) > 0 }

func (r encodedRow) hasClaims() bool { return slices.ContainsFunc(r.declared, declaration.hasClaims) }

// checkUnique returns a *DuplicateError if the row would take a unique key from another row.
func (r encodedRow) checkUnique(tx *skiff.Tx) error {
	for _, d := range r.declared {
		if keys := d.claims(); len(keys) > 0 {
			if err := d.index.checkUnique(tx, d.row, keys); err != nil {
				return failedRead(err)
			}
		}
	}
	return nil
}

// lookUpClaims prepares the checkUnique of many rows, with one request for each index.
func lookUpClaims(tx *skiff.Tx, rows []encodedRow) error {
	claims := map[*rawIndex][]string{}
	for _, r := range rows {
		for _, d := range r.declared {
			claims[d.index] = append(claims[d.index], d.claims()...)
		}
	}

	for x, keys := range claims {
		slices.Sort(keys)
		if err := x.lookUp(tx, slices.Compact(keys)); err != nil {
			return failedRead(err)
		}
	}
	return nil
}

// declarations calls put with the operation of each declaration.
func (r encodedRow) declarations(put func(key, value []byte)) {
	if len(r.declared) == 0 {
		return
	}

	digest := tablehook.DigestOf(r.value)
	for _, d := range r.declared {
		encoded := tablehook.Declaration{
			ID:    d.index.definitionID,
			Basis: tablehook.ForPut,
			Value: digest,
			List:  tablehook.NewList(d.keys),
		}
		if d.before != nil {
			encoded.Basis, encoded.Before = tablehook.ForRewrite, tablehook.NewList(d.before.keys).Checksum()
		}
		put(d.index.id.Key(tablehook.KindDeclaration, d.row), encoded.Encode())
	}
}

// recordsOf returns the handle that writes the index records of a table with the handle db.
func recordsOf(db *skiff.DB) *skiff.DB { return db.WithoutTTL().Extension(tablehook.IndexExtension) }

// uniqueWrites is the key of the lock that makes a check and its write one step of a transaction.
type uniqueWrites struct{}

// putRow checks the unique keys of a row, and writes it in a transaction. db is the table's handle,
// whose options tx has.
func putRow(tx *skiff.Tx, db *skiff.DB, r encodedRow) error {
	if r.hasClaims() {
		mu := indexHooks.State(tx, uniqueWrites{}, func() any { return new(sync.Mutex) }).(*sync.Mutex)
		mu.Lock()
		defer mu.Unlock()
		if err := r.checkUnique(tx); err != nil {
			return err
		}
	}
	return putCheckedRow(tx, db, r)
}

// putCheckedRow is putRow without the check.
func putCheckedRow(tx *skiff.Tx, db *skiff.DB, r encodedRow) error {
	if err := putUntil(tx, db, r.key, r.value, r.deadline); err != nil || len(r.declared) == 0 {
		return err
	}

	records, err := tx.WithDB(recordsOf(db))
	r.declarations(func(key, value []byte) {
		if err == nil {
			err = records.Put(key, value)
		}
	})
	return err
}

// writeRows writes rows with their declarations in one round trip. They all get the TTL of db, and none
// may have claims.
func writeRows(ctx context.Context, db *skiff.DB, rows []encodedRow, conditions ...skiff.Condition) (uint64, error) {
	var batch, declarations leveldb.Batch
	var permanent []skiff.Condition
	for _, r := range rows {
		batch.Put(r.key, r.value)
		r.declarations(func(key, value []byte) {
			declarations.Put(key, value)
			permanent = append(permanent, skiff.SetExpiry(key, skiff.ExpiryNone))
		})
	}
	return db.WriteIf(ctx, &batch, append(conditions, recordsOf(db).Also(&declarations, permanent...))...)
}

// putIndexed is Table.Put for a row with declarations.
func (t *Table[K, V]) putIndexed(ctx context.Context, r encodedRow) error {
	if !r.hasClaims() {
		_, err := writeRows(ctx, until(t.db, r.deadline), []encodedRow{r})
		return err
	}

	db := t.db.WithConsistency(skiff.LinearizableReads) // no commit validates a refusal
	return db.Update(ctx, func(tx *skiff.Tx) error { return putRow(tx, t.db, r) })
}

// swapIndexed is [skiff.DB.CompareAndSwap] for a row with declarations.
func (t *Table[K, V]) swapIndexed(ctx context.Context, r encodedRow, version uint64) (uint64, error) {
	if !r.hasClaims() {
		return writeRows(ctx, until(t.db, r.deadline), []encodedRow{r}, skiff.IfVersion(r.key, version))
	}

	db := t.db.WithConsistency(skiff.LinearizableReads) // no commit validates a refusal
	return db.UpdateVersioned(ctx, func(tx *skiff.Tx) error {
		found, err := indexHooks.ReadSnapshot(tx, nil, [][]byte{r.key}, 0)
		switch {
		case err != nil:
			return failedRead(err)
		case found[0].Version == version:
			return putRow(tx, t.db, r)
		case version == 0:
			return &skiff.Error{Op: "write", Kind: skiff.ErrConflict, Err: fmt.Errorf("key %.200q exists", r.key)}
		}

		changed := fmt.Errorf("key %.200q is not of version %d any more", r.key, version)
		return &skiff.Error{Op: "write", Kind: skiff.ErrConflict, Err: changed}
	})
}
