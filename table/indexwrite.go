package table

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/statemachine/indexing"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// This file writes rows together with their index keys.

// declaration holds the keys of a row in one index.
type declaration struct {
	index    *rawIndex
	row      string
	keys     []string
	deadline time.Time // as the table of the index sees it

	exceedsLimits bool // the row stays unindexed

	// before holds the keys of the value that the write replaces, if the write has read and decoded it.
	before *evaluation
}

// previousValue returns the value that a read-modify-write replaces, or nil if the caller has not read
// the row. A write that replaces the row blindly has no such function.
type previousValue func() ([]byte, error)

// declare returns the keys of a row in the open indexes. The index functions get the decoded form of
// its value, as in a read.
func (t *Table[K, V]) declare(r encodedRow, previous previousValue) (declared []declaration, _ error) {
	for _, x := range t.boundIndexes() {
		x.noteWrite(t.db)

		row := string(r.key[len(t.prefix):])
		evaluated, err := x.rows.evaluate(row, r.value)
		if err != nil {
			return nil, err
		}
		if err := t.checkReadableBy(x, r, evaluated); err != nil {
			return nil, x.rejection(err)
		}
		if evaluated.undecodable {
			continue
		}

		d := declaration{index: x, row: row, keys: evaluated.keys, deadline: evaluated.deadline}
		if err := d.checkLimits(previous); err != nil {
			return nil, err
		}
		declared = append(declared, d)
	}
	return declared, nil
}

// checkLimits refuses a row with more keys than an index can store. A row that has them already, as
// from before the index, stays writable while it adds none.
func (d *declaration) checkLimits(previous previousValue) error {
	excess := indexing.CheckLimits(d.row, d.keys)
	if excess == nil {
		return nil
	}
	d.exceedsLimits = true

	var before evaluation
	if previous != nil {
		stored, err := previous()
		if err != nil {
			return err
		}
		if stored != nil {
			before, _ = d.index.rows.evaluate(d.row, stored) // after an error it has no keys
		}
	}

	for _, key := range d.keys {
		if _, had := slices.BinarySearch(before.keys, key); !had {
			return d.index.rejection(fmt.Errorf("row %.200q has %w", d.index.id.Prefix+d.row, excess))
		}
	}
	return nil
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
			if err := d.checkUnique(tx, keys, !r.deadline.IsZero()); err != nil {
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
		if err := x.readUniqueKeys(tx, slices.Compact(keys)); err != nil {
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

	digest := indexing.DigestOf(r.value)
	for _, d := range r.declared {
		if d.exceedsLimits {
			continue
		}

		encoded := indexing.Declaration{
			ID:    d.index.definitionID.Load(),
			Basis: indexing.ForPut,
			Value: digest,
			List:  indexing.NewList(d.keys),
		}
		if d.before != nil {
			encoded.Basis, encoded.Before = indexing.ForRewrite, indexing.NewList(d.before.keys).Checksum()
		}
		put(d.index.id.Key(indexing.KindDeclaration, d.row), encoded.Encode())
	}
}

// recordsOf returns the handle that writes the index records of a table with the handle db.
func recordsOf(db *skiff.DB) *skiff.DB { return db.WithoutTTL().Extension(keyspace.IndexExtension) }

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
		return versionConflict(r.key, version)
	})
}
