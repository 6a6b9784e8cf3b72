package statemachine

import (
	"bytes"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/statemachine/indexing"
	"github.com/skiffdb/skiff/internal/storage"
)

// backfillReader reads the consecutive rows of a build's batch, and their lists, by two scans instead
// of two lookups for each row. The results are the same, so each node may choose for itself. The zero
// value uses lookups.
type backfillReader struct{ rows, lists *storage.Iterator }

const (
	// minBackfillRows is the number of rows from which the scans are cheaper.
	minBackfillRows = 64
	// maxBackfillBytes bounds the size of the scanned ranges on disk. A batch has at most 1 MiB of rows,
	// but any number of deleted keys can lie between them, and a scan steps over each.
	maxBackfillBytes = 4 << 20
)

// newBackfillReader returns the zero value unless rows are declarations for one build, in ascending
// order. The caller must release the result.
func (b *batch) newBackfillReader(rows []indexedRow) backfillReader {
	if len(rows) < minBackfillRows || rows[0].index.State != indexing.Building {
		return backfillReader{}
	}
	x := rows[0].index
	for i, r := range rows {
		if r.write != nil || r.index != x || i > 0 && r.row <= rows[i-1].row {
			return backfillReader{}
		}
	}

	first, limit := rows[0].row, rows[len(rows)-1].row+"\x00"
	rowKeys := util.Range{Start: x.RowKey(first), Limit: x.RowKey(limit)}
	listKeys := util.Range{
		Start: x.InternalKey(indexing.KindList, first),
		Limit: x.InternalKey(indexing.KindList, limit),
	}
	if sizes, err := b.store.SizeOf([]util.Range{rowKeys, listKeys}); err != nil || sizes.Sum() > maxBackfillBytes {
		return backfillReader{}
	}

	r := backfillReader{rows: b.store.NewIterator(&rowKeys, nil), lists: b.store.NewIterator(&listKeys, nil)}
	r.rows.First()
	r.lists.First()
	return r
}

func (r backfillReader) release() {
	if r.rows != nil {
		r.rows.Release()
		r.lists.Release()
	}
}

// getNext is get for ascending keys within the range of it, which may be nil. The value is valid until
// the next call.
func (b *batch) getNext(it *storage.Iterator, key []byte) (value []byte, version uint64, err error) {
	if it == nil || b.hasWritten(key) {
		return b.get(key)
	}
	if !advanceTo(it, key) {
		return nil, 0, it.Error()
	}

	value = it.Value()
	return value, it.Version(), it.Error()
}

// nextVersion is getNext for only the version, so it decompresses nothing.
func (b *batch) nextVersion(it *storage.Iterator, key []byte) (uint64, error) {
	if it == nil || b.hasWritten(key) {
		return b.version(key)
	}
	if !advanceTo(it, key) {
		return 0, it.Error()
	}
	return it.Version(), it.Error()
}

// hasWritten reports whether the batch has put or deleted a key, which the store does not show yet.
func (b *batch) hasWritten(key []byte) bool {
	_, inBatch, _ := b.pendingWrites().Get(key)
	return inBatch
}

// advanceTo moves an iterator forward to a key, and reports whether that exists.
func advanceTo(it *storage.Iterator, key []byte) bool {
	isBefore := func() bool { return it.Key() != nil && bytes.Compare(it.Key(), key) < 0 }
	if isBefore() && it.Next() && isBefore() {
		it.Seek(key)
	}
	return bytes.Equal(it.Key(), key)
}
