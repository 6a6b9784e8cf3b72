package table

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/statemachine/indexing"
)

// This file builds, verifies and drops an index. Each step is a conditional write, so any process can
// take the next one.

// indexID checks that the table and the cluster can have an index with this name.
func (t *Table[K, V]) indexID(ctx context.Context, name string) (indexing.Index, error) {
	id := indexing.Index{Prefix: t.prefix, Name: name}
	switch both := t.prefix + name; {
	case t.err != nil:
		return id, t.err
	case indexHooks.IsExtension(t.db):
		return id, indexRejection(id, errors.New("a table in an extension cannot have indexes"))
	case strings.Contains(both, "\x00"):
		return id, indexRejection(id, errors.New("the prefix and the name must not have a zero byte"))
	case len(both) > indexing.MaxName:
		return id, indexRejection(id, fmt.Errorf("the prefix and the name have %d bytes, the limit is %d",
			len(both), indexing.MaxName))
	}
	return id, indexHooks.RequireLevel(t.db, ctx)
}

// maintenanceHandle returns the handle that builds and drops the indexes of a table with the handle db.
func maintenanceHandle(db *skiff.DB) *skiff.DB {
	return db.WithConsistency(skiff.LinearizableReads).InBackground()
}

// build takes steps until the index is ready.
func (x *rawIndex) build(ctx context.Context) error {
	for {
		ready, err := x.buildStep(ctx, maintenanceHandle(x.db))
		overtaken := isVersionConflict(err) || errors.Is(err, errIndexAbsent)
		if ready || err != nil && (!overtaken || ctx.Err() != nil) {
			return err
		}
	}
}

// buildStep reads the definition, and moves the index to its next state.
func (x *rawIndex) buildStep(ctx context.Context, db *skiff.DB) (ready bool, _ error) {
	records, key := recordsOf(db), x.id.Key(indexing.KindDefinition, "")
	stored, version, err := records.GetVersioned(ctx, key)
	if err == skiff.ErrNotFound {
		id := rand.Uint64() //nolint:gosec // not a secret
		definition := indexing.Definition{State: indexing.Building, Unique: x.unique, ID: id}
		_, err = records.PutIfAbsent(ctx, key, definition.Encode())
		return false, indexHooks.ExplainNoRoom(db, ctx, x.id, err)
	}
	if err != nil {
		return false, err
	}

	definition := indexing.DecodeDefinition(stored)
	next := definition
	next.State = indexing.Ready
	x.definitionID.Store(definition.ID)
	switch {
	case definition.State == indexing.Dropping:
		return false, deleteIndex(ctx, records, x.id, version)
	case definition.Unique != x.unique:
		return false, x.rejection(errors.New("it cannot change between OpenIndex and OpenUnique; give it a new name"))
	case definition.State == indexing.Ready:
		return true, nil
	case definition.State == indexing.Checking:
		err = db.View(ctx, x.findDuplicate)
	default:
		err = x.backfill(ctx, db, skiff.IfVersion(key, version))
		if x.unique {
			next.State = indexing.Checking
		}
	}
	if err != nil {
		return false, err
	}

	var batch leveldb.Batch
	batch.Put(key, next.Encode())
	batch.Delete(x.id.Key(indexing.KindProgress, ""))
	_, err = records.WriteIf(ctx, &batch, skiff.IfVersion(key, version))
	return false, err
}

// backfill indexes the rows from before the definition. It never conflicts with writers: the state
// machine ignores the declaration of a row that has changed, since that write has indexed it or
// recorded it as unindexed.
func (x *rawIndex) backfill(ctx context.Context, db *skiff.DB, sameDefinition skiff.Condition) error {
	records, progress := recordsOf(db), x.id.Key(indexing.KindProgress, "")
	from, version, err := records.GetVersioned(ctx, progress)
	if err != nil && err != skiff.ErrNotFound {
		return err
	}

	// The cluster applies one batch while this process evaluates the next.
	puts, next, err := x.declareRows(ctx, db, from)
	for err == nil && len(puts) > 0 {
		batch, sameProgress := append(puts, record{progress, next}), skiff.IfVersion(progress, version)
		var writer sync.WaitGroup
		var writeErr error
		writer.Go(func() { version, writeErr = writeRecords(ctx, records, batch, sameDefinition, sameProgress) })

		puts, next, err = x.declareRows(ctx, db, next)
		writer.Wait()
		err = cmp.Or(writeErr, err)
	}
	return err
}

// record is a put in the extension of indexes.
type record struct{ key, value []byte }

// declareRows returns the declarations for one batch of rows, and the row at which to continue.
func (x *rawIndex) declareRows(ctx context.Context, db *skiff.DB, from []byte) (puts []record, next []byte, _ error) {
	keys := util.BytesPrefix([]byte(x.id.Prefix))
	keys.Start = append(keys.Start, from...)
	err := hooks.BeforeScan(db, keys, batchRows, false, false).View(ctx, func(tx *skiff.Tx) error {
		puts = nil
		snapshot, err := indexHooks.SnapshotVersion(tx)
		if err != nil {
			return err
		}

		it := tx.NewIterator(keys)
		defer it.Release()
		for size := 0; len(puts) < batchRows && size < batchBytes && it.Next(); {
			r := evaluatedRow{row: string(it.Key()[len(x.id.Prefix):])}
			if r.evaluation, err = x.rows.evaluate(r.row, it.Value()); err != nil {
				return err
			}

			put := x.declareStored(r, snapshot)
			puts = append(puts, put)
			size += len(put.key) + len(put.value) + len(it.Value())
			next = append(append(next[:0], r.row...), 0)
		}
		return it.Error()
	})
	return puts, next, err
}

// declareStored returns the declaration of a row that was read from a snapshot.
func (x *rawIndex) declareStored(r evaluatedRow, snapshot uint64) record {
	d := indexing.Declaration{ID: x.definitionID.Load(), Basis: indexing.ForStored, Snapshot: snapshot}
	d.List = indexing.Unindexed
	if r.isIndexable() {
		d.List = indexing.NewList(r.keys)
	}
	return record{x.id.Key(indexing.KindDeclaration, r.row), d.Encode()}
}

// writeRecords writes puts in order, in several batches if one is too large. The conditions and the
// returned version are those of the last batch.
func writeRecords(
	ctx context.Context, records *skiff.DB, puts []record, conditions ...skiff.Condition,
) (uint64, error) {
	var batch leveldb.Batch
	for _, put := range puts {
		batch.Put(put.key, put.value)
	}
	version, err := records.WriteIf(ctx, &batch, conditions...)
	if !errors.Is(err, skiff.ErrTooLarge) || len(puts) == 1 {
		return version, err
	}

	if _, err := writeRecords(ctx, records, puts[:len(puts)/2]); err != nil {
		return 0, err
	}
	return writeRecords(ctx, records, puts[len(puts)/2:], conditions...)
}

// findDuplicate returns a *DuplicateError if two rows that have not expired share a key.
func (x *rawIndex) findDuplicate(tx *skiff.Tx) error {
	var sameKey []entry
	for e, err := range x.entries(tx, entryRange{}) {
		if err != nil {
			return err
		}
		if len(sameKey) == 0 || sameKey[0].key != e.key {
			sameKey = append(sameKey[:0], e)
			continue
		}

		sameKey = append(sameKey, e)
		live, err := x.liveRows(tx, sameKey)
		switch {
		case err != nil:
			return err
		case len(live) > 1:
			return x.rows.duplicate(e.key, live[0], live[1])
		case len(live) == 0 || live[0] == e.row:
			sameKey[0] = e
		}
		sameKey = sameKey[:1] // the only row so far that may be live
	}
	return nil
}

// sampledRows is how many rows compareSample takes from each end of the table, and of the index.
const sampledRows = 32

// compareSample returns an error if it finds a row that another function has indexed. The rows of the
// table show a function that adds keys. Those of the index also cover a sparse one.
func (x *rawIndex) compareSample(ctx context.Context) (state indexState, _ error) {
	err := x.db.WithConsistency(skiff.LinearizableReads).View(ctx, func(tx *skiff.Tx) (err error) {
		// The rows of an index that has just been dropped would look like those of another function.
		if state, err = x.readState(tx, trackUnindexed, nil, nil); err != nil {
			return err
		}

		for _, reverse := range []bool{false, true} {
			if _, err := x.compareRows(tx, "", sampledRows, reverse); err != nil {
				return err
			}

			c := x.newCursor(tx, entryRange{reverse: reverse})
			entries, err := c.take(sampledRows)
			c.release()
			if err != nil {
				return err
			}
			if _, err := x.liveRows(tx, entries); err != nil { // it compares each row
				return err
			}
		}
		return nil
	})
	return state, err
}

// compareAll is compareSample for all rows of the table. Each batch has a snapshot of its own, so that
// none stays open for long.
func (x *rawIndex) compareAll(ctx context.Context) error {
	for from := ""; ; {
		var rows []entry
		err := x.db.WithConsistency(skiff.LinearizableReads).View(ctx, func(tx *skiff.Tx) (err error) {
			if _, err = x.readState(tx, trackUnindexed, nil, nil); err == nil {
				rows, err = x.compareRows(tx, from, batchRows, false /* reverse */)
			}
			return err
		})
		if err != nil || len(rows) == 0 {
			return err
		}
		from = rows[len(rows)-1].row + "\x00"
	}
}

// compareRows compares up to count rows with their stored lists, and returns them. They are the first
// or the last ones from a row on.
func (x *rawIndex) compareRows(tx *skiff.Tx, from string, count int, reverse bool) (rows []entry, _ error) {
	span := util.BytesPrefix([]byte(x.id.Prefix))
	span.Start = append(span.Start, from...)
	it := tx.NewIterator(span)
	defer it.Release()
	move, laterMove := it.First, it.Next
	if reverse {
		move, laterMove = it.Last, it.Prev
	}

	var keys [][]byte
	for size := 0; len(rows) < count && size < batchBytes && move(); move = laterMove {
		row := string(it.Key()[len(x.id.Prefix):])
		rows = append(rows, entry{row: row, value: bytes.Clone(it.Value())})
		keys = append(keys, x.id.Key(indexing.KindList, row))
		size += len(it.Value())
	}
	if err := it.Error(); err != nil {
		return nil, err
	}

	lists, err := recordsIn(tx).GetMany(keys...)
	if err != nil {
		return nil, err
	}
	for i, list := range lists {
		rows[i].stored, rows[i].checksum = indexing.List(list) != indexing.Unindexed, indexing.List(list).Checksum()
	}
	_, err = x.liveRows(tx, rows)
	return rows, err
}

// dropIndex ends the maintenance of an index, and deletes it.
func dropIndex(ctx context.Context, db *skiff.DB, id indexing.Index) error {
	records, key := recordsOf(db), id.Key(indexing.KindDefinition, "")
	for {
		stored, version, err := records.GetVersioned(ctx, key)
		switch {
		case err == skiff.ErrNotFound:
			return nil
		case err != nil:
			return err
		case indexing.DecodeDefinition(stored).State == indexing.Dropping:
			return deleteIndex(ctx, records, id, version)
		}

		_, err = records.CompareAndSwap(ctx, key, version, indexing.Definition{State: indexing.Dropping}.Encode())
		if err != nil && !errors.Is(err, skiff.ErrConflict) {
			return err
		}
	}
}

// deleteIndex deletes the records of an index whose definition, of this version, says Dropping. The
// definition goes last, so a new index of that name finds no old records.
func deleteIndex(ctx context.Context, records *skiff.DB, id indexing.Index, version uint64) (err error) {
	key := id.Key(indexing.KindDefinition, "")
	dropping := records.While(skiff.IfVersion(key, version))
	for _, kind := range []indexing.Kind{
		indexing.KindProgress, indexing.KindEntry, indexing.KindHolders, indexing.KindList,
		indexing.KindUnindexedRow, indexing.KindUnindexedCount, indexing.KindDefinition,
	} {
		if _, err = dropping.DeleteRange(ctx, util.BytesPrefix(id.Key(kind, ""))); err != nil {
			break
		}
	}

	if errors.Is(err, skiff.ErrConditionEnded) {
		_, current, readErr := records.GetVersioned(ctx, key)
		if readErr == skiff.ErrNotFound || readErr == nil && current != version {
			return nil // another process has finished it
		}
	}
	return err
}
