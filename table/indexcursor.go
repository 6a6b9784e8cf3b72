package table

import (
	"encoding/binary"

	"github.com/syndtr/goleveldb/leveldb/iterator"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/statemachine/indexing"
)

// cursor reads the stored entries of a range, in its direction. The caller must release it.
type cursor struct {
	id    indexing.Index
	tx    *skiff.Tx
	r     entryRange
	skips func(row string) bool // may be nil

	it   iterator.Iterator // nil before the first step
	done bool
}

func (x *rawIndex) newCursor(tx *skiff.Tx, r entryRange) *cursor {
	return &cursor{id: x.id, tx: tx, r: r}
}

func (c *cursor) release() {
	if c.it != nil {
		c.it.Release()
	}
}

// take returns the next count entries, or fewer at the end of the range.
func (c *cursor) take(count int) (entries []entry, _ error) {
	if c.done {
		return nil, nil
	}
	if ctx := hooks.Context(c.tx); ctx.Err() != nil { // a node's own iterator does not check it
		return nil, &skiff.Error{Op: "scan", Kind: skiff.ErrNotApplied, Err: contextCause(ctx)}
	}

	prefix := len(c.id.Key(indexing.KindEntry, ""))
	for len(entries) < count && c.step() {
		e := entry{stored: true}
		e.key, e.row = indexing.SplitEntry(c.it.Key()[prefix:])
		if value := c.it.Value(); len(value) == 4 {
			e.checksum = binary.BigEndian.Uint32(value)
		}
		if c.skips == nil || !c.skips(e.row) {
			entries = append(entries, e)
		}
	}

	c.done = len(entries) < count
	return entries, c.it.Error()
}

// takeFromHolders is the first take for a range within one key of a unique index. It scans only if
// holders does not name the only row with that key.
func (c *cursor) takeFromHolders(holders indexing.Holders, count int) ([]entry, error) {
	if holders.Count > 0 && !holders.Named {
		return c.take(count)
	}

	c.done = true
	key := c.r.onlyKey[0]
	if !holders.Named || !c.r.has(key, holders.Row) || c.skips != nil && c.skips(holders.Row) {
		return nil, nil
	}
	return []entry{{key: key, row: holders.Row, stored: true, checksum: holders.Checksum}}, nil
}

// step moves to the next entry.
func (c *cursor) step() bool {
	switch {
	case c.it != nil && c.r.reverse:
		return c.it.Prev()
	case c.it != nil:
		return c.it.Next()
	}

	c.it = recordsIn(c.tx).NewIterator(c.r.keysIn(c.id))
	if c.r.reverse {
		return c.it.Last()
	}
	return c.it.First()
}
