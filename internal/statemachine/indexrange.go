package statemachine

import (
	"bytes"
	"slices"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/statemachine/indexing"
	"github.com/skiffdb/skiff/internal/storage"
)

// This file tells a caller how indexes affect a range of internal keys. No log entry depends on it.

// IndexesIn returns the indexes whose tables overlap a range, sorted by name.
func IndexesIn(store iterable, keys util.Range) (indexes []indexing.Index, _ error) {
	set, err := loadIndexes(store)
	for _, x := range set.all {
		if _, overlaps := listsIn(x.Index, keys); overlaps {
			indexes = append(indexes, x.Index)
		}
	}
	return indexes, err
}

// listsIn returns the range of the lists of those rows of an index that are in keys.
func listsIn(x indexing.Index, keys util.Range) (lists util.Range, overlaps bool) {
	table := util.BytesPrefix(x.RowKey(""))
	if bytes.Compare(keys.Start, table.Limit) >= 0 || keys.Limit != nil && bytes.Compare(keys.Limit, table.Start) <= 0 {
		return lists, false
	}

	lists = *util.BytesPrefix(x.InternalKey(indexing.KindList, ""))
	if row, within := bytes.CutPrefix(keys.Start, table.Start); within {
		lists.Start = x.InternalKey(indexing.KindList, string(row))
	}
	if row, within := bytes.CutPrefix(keys.Limit, table.Start); within {
		lists.Limit = x.InternalKey(indexing.KindList, string(row))
	}
	return lists, bytes.Compare(lists.Start, lists.Limit) < 0
}

// listCursor is a position in the lists of one index.
type listCursor struct {
	index indexing.Index
	it    *storage.Iterator // nil before the first step, so that only nested tables are open at once

	key     []byte // the internal key of the row; before the first step, that of the table
	entries int
}

func compareCursors(a, b *listCursor) int { return bytes.Compare(a.key, b.key) }

// step moves to the next row within keys that has a list.
func (c *listCursor) step(store iterable, keys util.Range) bool {
	if c.it == nil {
		lists, _ := listsIn(c.index, keys)
		c.it = store.NewIterator(&lists, nil)
	}
	if !c.it.Next() {
		return false
	}

	record, _ := indexing.Parse(c.it.Key())
	indexKeys, _ := indexing.List(c.it.Value()).Keys()
	c.key = c.index.RowKey(record.Rest)
	c.entries = max(len(indexKeys), 1) // an unindexed row has a record too
	return true
}

func (c *listCursor) release() {
	if c.it != nil {
		c.it.Release()
		c.it = nil
	}
}

// FirstKeyBeyond returns the first key of a range up to which the rows have more than a number of
// entries in indexes, which come from [IndexesIn]. It returns nil if the whole range has no more.
// It gives up with the error of canceled, such as that of a context.
func FirstKeyBeyond(
	store iterable, indexes []indexing.Index, keys util.Range, entries int, canceled func() error,
) ([]byte, error) {
	var cursors []*listCursor // sorted
	for _, x := range indexes {
		c := &listCursor{index: x, key: x.RowKey("")}
		defer c.release()
		cursors = append(cursors, c)
	}
	slices.SortFunc(cursors, compareCursors)

	for len(cursors) > 0 && canceled() == nil {
		first := cursors[0]
		entries -= first.entries
		if entries < 0 {
			return first.key, nil
		}

		if first.step(store, keys) {
			for i := 1; i < len(cursors) && compareCursors(cursors[i], first) < 0; i++ {
				cursors[i-1], cursors[i] = cursors[i], first
			}
			continue
		}

		if err := first.it.Error(); err != nil {
			return nil, err
		}
		first.release()
		cursors = cursors[1:]
	}
	return nil, canceled()
}
