package statemachine

import (
	"encoding/binary"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/statemachine/indexing"
	"github.com/skiffdb/skiff/internal/storage"
)

// This file maintains the secondary indexes of tables; see package indexing. After each write, every
// row that was put since an index was defined has either the entries that were declared for its
// current value, or the record of an unindexed row. A row that does not exist has neither.

// indexedRow is what one write does to one row in one index.
type indexedRow struct {
	index definedIndex
	row   string

	write         *command.Op          // the last one of the row; nil if there is none
	declaration   indexing.Declaration // zero if there is none
	declarationOp int                  // its position in the write

	before, after indexing.List
}

// checkIndexRecords rejects a write that changes records of indexes in a way that clients may not.
func (b *batch) checkIndexRecords(ops []command.Op) *command.Rejection {
	definitions := 0
	for i, op := range ops {
		if !indexing.Space.Has(op.Key) {
			continue
		}

		r, ok := indexing.Parse(op.Key)
		_, maintained := b.indexes.maintained(r.Index)
		switch {
		case !ok:
			return command.ReadOnly(i)
		case r.Kind == indexing.KindDeclaration, r.Kind == indexing.KindProgress:
		case r.Kind == indexing.KindDefinition:
			// One definition per write keeps the check of the limits exact, and its cost small.
			definitions++
			if definitions > 1 || op.Kind != command.OpDelete && !b.indexes.hasRoomFor(r.Index) {
				return command.RefusedByIndex(i)
			}
		case maintained || op.Kind != command.OpDelete:
			return command.ReadOnly(i)
		}
	}
	return nil
}

// planIndexes decides how a write changes the indexes. It changes nothing.
func (b *batch) planIndexes(w command.Write) ([]indexedRow, *command.Rejection, error) {
	if b.level < command.LevelIndexes {
		return nil, nil, nil
	}
	if rejection := b.checkIndexRecords(w.Ops); rejection != nil || len(b.indexes.all) == 0 {
		return nil, rejection, nil
	}

	rows, work := b.indexedRows(w.Ops), 0
	reader := b.newBackfillReader(rows)
	defer reader.release()
	for i := range rows {
		if err := b.planRow(&rows[i], reader); err != nil {
			return nil, nil, err
		}
		work += rows[i].work()
		if work > indexing.MaxWork && len(rows) > indexing.MaxPerTable { // a single row cannot be split
			return nil, command.TooMuchIndexWork(), nil
		}
	}
	return rows, checkFunctions(rows, w.Conditions), nil
}

const (
	// recordWork is what a record counts towards indexing.MaxWork, besides its bytes.
	recordWork = 64
	// rowRecords stands for the records that a row may read or write without any entry: its list
	// twice, its record as an unindexed row, and the count of those.
	rowRecords = 4
	// maxIndexedRows is a number of rows that exceeds indexing.MaxWork, whatever they are.
	maxIndexedRows = indexing.MaxWork/(rowRecords*recordWork) + 1
)

// work returns what a planned row counts towards indexing.MaxWork. A change needs a feature level.
func (r *indexedRow) work() int {
	record := recordWork + len(r.index.Prefix) + len(r.index.Name) + len(r.row)
	lists := len(r.before) + len(r.after)
	if r.before == r.after {
		return rowRecords*record + lists
	}

	before, _ := r.before.Keys()
	after, _ := r.after.Keys()
	entries := (len(before)+len(after))*record + lists
	if r.index.Unique { // each entry has its holders
		entries *= 2
	}
	return rowRecords*record + lists + entries
}

// planRow sets the lists that a row has before and after the write.
func (b *batch) planRow(r *indexedRow, reader backfillReader) error {
	stored, _, err := b.getNext(reader.lists, r.index.InternalKey(indexing.KindList, r.row))
	if err != nil {
		return err
	}

	r.before = indexing.List(stored)
	if r.write != nil {
		r.after, err = r.listOfWrittenRow()
	} else {
		r.after, err = b.listOfStoredRow(r, reader.rows)
	}
	return err
}

// indexedRows returns the rows that ops write or declare, in the order of their first mention. It
// stops at maxIndexedRows.
func (b *batch) indexedRows(ops []command.Op) (rows []indexedRow) {
	type identity struct {
		index indexing.Index
		row   string
	}
	var positions map[identity]int
	rowOf := func(x definedIndex, row string) *indexedRow {
		if positions == nil {
			positions = map[identity]int{}
		}
		position, known := positions[identity{x.Index, row}]
		if !known {
			position = len(rows)
			positions[identity{x.Index, row}] = position
			rows = append(rows, indexedRow{index: x, row: row})
		}
		return &rows[position]
	}

	for i, op := range ops {
		if len(rows) >= maxIndexedRows {
			break
		}

		b.indexes.eachOf(op.Key, func(x definedIndex, row string) { rowOf(x, row).write = &ops[i] })
		if !indexing.KindDeclaration.Is(op.Key) {
			continue
		}

		record, _ := indexing.Parse(op.Key)
		declaration := indexing.DecodeDeclaration(op.Value)
		if x, ok := b.indexes.maintained(record.Index); ok && declaration.ID == x.ID {
			r := rowOf(x, record.Rest)
			r.declaration, r.declarationOp = declaration, i
		}
	}
	return rows
}

// listOfWrittenRow returns the list of a row that the write puts or deletes.
func (r *indexedRow) listOfWrittenRow() (indexing.List, error) {
	d := r.declaration
	switch {
	case r.write.Kind == command.OpDelete:
		return "", nil
	case d.Basis != indexing.ForPut && d.Basis != indexing.ForRewrite:
		return indexing.Unindexed, nil
	}

	value, err := r.write.PlainValue()
	if err != nil {
		return "", err
	}
	if d.Value != indexing.DigestOf(value) { // the transaction has overwritten the declared row
		return indexing.Unindexed, nil
	}
	return r.declaredList(), nil
}

// listOfStoredRow returns the list of a row that the write only declares. A row that has changed
// since the sender read it keeps what that change has given it.
func (b *batch) listOfStoredRow(r *indexedRow, rows *storage.Iterator) (indexing.List, error) {
	hasEntries := r.before != "" && r.before != indexing.Unindexed
	if hasEntries || r.declaration.Basis != indexing.ForStored {
		return r.before, nil
	}

	version, err := b.nextVersion(rows, r.index.RowKey(r.row))
	if version == 0 || version > r.declaration.Snapshot {
		return r.before, err
	}
	return r.declaredList(), err
}

// declaredList returns the list in the row's declaration. A list beyond the limits leaves the row
// unindexed.
func (r *indexedRow) declaredList() indexing.List {
	if keys, ok := r.declaration.List.Keys(); !ok || indexing.CheckLimits(r.row, keys) != nil {
		return indexing.Unindexed
	}
	return r.declaration.List
}

// checkFunctions rejects a write whose sender has derived other keys from a row's previous value than
// the index has. A condition must cover the row. That proves which value the sender has seen, and that
// it may learn the answer.
func checkFunctions(rows []indexedRow, conditions []command.Condition) *command.Rejection {
	var read *command.ReadSet
	for i := range rows {
		r := &rows[i]
		compares := r.write != nil && r.declaration.Basis == indexing.ForRewrite && r.before != indexing.Unindexed
		if !compares || r.declaration.Before == r.before.Checksum() {
			continue
		}

		if read == nil {
			read = new(command.NewReadSet(conditions))
		}
		if read.Rewrites(*r.write) {
			return command.RefusedByIndex(r.declarationOp)
		}
	}
	return nil
}

// updateIndexes applies the result of planIndexes.
func (b *batch) updateIndexes(rows []indexedRow) error {
	for i := range rows {
		r := &rows[i]
		if r.before == r.after {
			if err := b.noteRewrite(r); err != nil {
				return err
			}
			continue
		}

		b.setRecord(r.index.InternalKey(indexing.KindList, r.row), []byte(r.after), r.after != "")
		b.setEntries(r, r.before, false)
		b.setEntries(r, r.after, true)
		if err := b.updateHolders(r); err != nil {
			return err
		}
		if err := b.updateUnindexed(r); err != nil {
			return err
		}
	}
	return nil
}

// setEntries adds or removes the entries of a list.
func (b *batch) setEntries(r *indexedRow, list indexing.List, exist bool) {
	keys, _ := list.Keys()
	if len(keys) == 0 {
		return
	}

	checksum := binary.BigEndian.AppendUint32(nil, list.Checksum())
	for _, key := range keys {
		b.setRecord(r.index.InternalKey(indexing.KindEntry, indexing.Entry(key, r.row)), checksum, exist)
	}
}

// updateHolders moves a row between the holders of a unique index's keys.
//
// A row that becomes unindexed stays counted until it is indexed again or deleted. Otherwise a key
// that one checked write has taken could look free again to another, which has read the holders
// before both.
func (b *batch) updateHolders(r *indexedRow) error {
	if !r.index.Unique {
		return nil
	}
	if r.after == indexing.Unindexed {
		return b.changeHolders(r, r.before, func(count uint64) indexing.Holders {
			return indexing.Holders{Count: count}
		})
	}

	counted := r.before
	if counted == indexing.Unindexed {
		earlier, _, err := b.get(r.index.InternalKey(indexing.KindUnindexedRow, r.row))
		if err != nil {
			return err
		}
		counted = indexing.List(earlier)
	}
	err := b.changeHolders(r, counted, func(count uint64) indexing.Holders {
		return indexing.Holders{Count: step(count, false)}
	})
	if err != nil {
		return err
	}

	checksum := r.after.Checksum()
	return b.changeHolders(r, r.after, func(count uint64) indexing.Holders {
		return indexing.Holders{Count: count + 1, Named: count == 0, Row: r.row, Checksum: checksum}
	})
}

// changeHolders replaces the holders of each key in a list. next gets their count so far.
func (b *batch) changeHolders(r *indexedRow, list indexing.List, next func(count uint64) indexing.Holders) error {
	keys, _ := list.Keys()
	for _, key := range keys {
		name := r.index.InternalKey(indexing.KindHolders, key)
		stored, _, err := b.get(name)
		if err != nil {
			return err
		}

		holders := next(indexing.DecodeHolders(stored).Count)
		b.setRecord(name, holders.Encode(), holders.Count > 0)
	}
	return nil
}

// updateUnindexed adds or removes the record of an unindexed row, when the row's list changes. The
// count spares readers a scan over deleted records, and its version lets a transaction notice any
// change of the unindexed rows.
func (b *batch) updateUnindexed(r *indexedRow) error {
	isUnindexed := r.after == indexing.Unindexed
	if !isUnindexed && r.before != indexing.Unindexed {
		return nil
	}
	b.setRecord(r.index.InternalKey(indexing.KindUnindexedRow, r.row), []byte(r.before), isUnindexed)

	countKey := r.index.InternalKey(indexing.KindUnindexedCount, "")
	stored, _, err := b.get(countKey)
	if err != nil {
		return err
	}

	count, _ := binary.Uvarint(stored)
	count = step(count, isUnindexed)
	b.setRecord(countKey, binary.AppendUvarint(nil, count), count > 0)
	return nil
}

// noteRewrite gives the count of unindexed rows a new version if a written row stays unindexed.
// Readers evaluate all unindexed rows, and need not add each of them to their read sets.
func (b *batch) noteRewrite(r *indexedRow) error {
	if r.write == nil || r.after != indexing.Unindexed {
		return nil
	}

	countKey := r.index.InternalKey(indexing.KindUnindexedCount, "")
	count, version, err := b.get(countKey)
	if version != 0 {
		b.setRecord(countKey, count, true)
	}
	return err
}

// step counts up, or down to no less than 0.
func step(count uint64, up bool) uint64 {
	if up {
		return count + 1
	}
	return max(count, 1) - 1
}

// setRecord puts or deletes a record of an index.
func (b *batch) setRecord(key, value []byte, exists bool) {
	op := command.Op{Kind: command.OpDelete, Key: key}
	if exists {
		op = command.Op{Key: key, Value: value}
	}
	b.applyOp(op, storage.Header{Version: b.last.Index})
}
