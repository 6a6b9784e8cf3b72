package table

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/txn"
	"github.com/skiffdb/skiff/internal/statemachine/indexing"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// This file reads the entries of an index. They have three sources: the stored entries, the
// unindexed rows, and the rows that the transaction has written. Package indexing of the state
// machine describes the records.

// rawIndex is an open index without its Go types. It names a row by its key without the table's prefix.
type rawIndex struct {
	id      indexing.Index
	db      *skiff.DB // the table's
	unique  bool
	expires bool // the table has WithExpiry
	types   rowTypes
	rows    rowEvaluator

	definitionID atomic.Uint64 // set by build, whose search for duplicates can start the catch-up

	catchUp   *catchUp
	remainder *atomic.Pointer[unindexable]     // see catchUp.remainderOf
	lastCheck atomic.Int64                     // see noteWrite; in Unix nanoseconds
	evaluated atomic.Pointer[sharedEvaluation] // the latest evaluation, which readers share
}

// rowEvaluator is the part of an index that knows the Go types.
type rowEvaluator interface {
	evaluate(row string, value []byte) (evaluation, error)
	ownsKey(key []byte) bool
	duplicate(key, firstRow, secondRow string) error
}

// evaluation is what the index function says about a stored row.
type evaluation struct {
	keys        []string  // encoded, sorted and distinct
	deadline    time.Time // see Table.deadlineOf
	expired     bool
	undecodable bool
}

// entry says that a row has an index key.
type entry struct {
	key, row string
	stored   bool   // false if this reader has computed it
	checksum uint32 // of a stored entry: that of the row's list
	value    []byte // of the row; nil until it is read
}

func compareEntries(a, b entry) int {
	if order := strings.Compare(a.key, b.key); order != 0 {
		return order
	}
	return strings.Compare(a.row, b.row)
}

// entryRange selects entries by their names; see indexing.Entry. A nil Limit means unbounded.
type entryRange struct {
	util.Range
	onlyKey    []string // has one element if the range is within one index key
	reverse    bool
	limit      int  // of hits, or 0
	withValues bool // the caller will read the rows
	err        error
}

// entriesOfKey returns the range of the entries of one index key.
func entriesOfKey(key string) entryRange {
	return entryRange{Range: *util.BytesPrefix([]byte(indexing.Entry(key, ""))), onlyKey: []string{key}}
}

func (r entryRange) has(key, row string) bool {
	name := indexing.Entry(key, row)
	return name >= string(r.Start) && (r.Limit == nil || name < string(r.Limit))
}

// keysIn returns the range of the stored entries in an index.
func (r entryRange) keysIn(id indexing.Index) *util.Range {
	keys := &util.Range{Start: id.Key(indexing.KindEntry, string(r.Start))}
	if r.Limit == nil {
		keys.Limit = util.BytesPrefix(id.Key(indexing.KindEntry, "")).Limit
	} else {
		keys.Limit = id.Key(indexing.KindEntry, string(r.Limit))
	}
	return keys
}

// chunkSize returns how many entries to read at a time.
func (r entryRange) chunkSize() int { return min(cmp.Or(r.limit, rowsPerRead), rowsPerRead) }

// firstRows returns how many values to read before their size is known.
func (r entryRange) firstRows() int { return min(r.chunkSize(), rowsPerFirstRead) }

// An index reads at most rowsPerRead rows in one request, and fewer if they would exceed bytesPerRead.
const (
	rowsPerRead      = 256
	rowsPerFirstRead = rowsPerRead / 8
	bytesPerRead     = 4 << 20
)

// rowsPerNextRead returns how many values to read after count values with a total size.
func rowsPerNextRead(count, size int) int {
	return max(1, min(rowsPerRead, count*bytesPerRead/(size+1)))
}

var errIndexAbsent = errors.New(
	"it has been dropped, belongs to another cluster, or is newer than the transaction; open it again")

func (x *rawIndex) rejection(reason error) error { return indexRejection(x.id, reason) }

func indexRejection(id indexing.Index, reason error) error {
	op := fmt.Sprintf("use index %.200q of table %.200q", id.Name, id.Prefix)
	return &skiff.Error{Op: op, Kind: skiff.ErrRejected, Err: reason}
}

func (x *rawIndex) otherFunction(row string) error { return x.rejection(x.id.OtherFunctionError(row)) }

// compare returns an error if a stored entry comes from another function than this program's.
func (x *rawIndex) compare(e entry, evaluated evaluation) error {
	if e.stored && !evaluated.undecodable && e.checksum != indexing.NewList(evaluated.keys).Checksum() {
		return x.otherFunction(e.row)
	}
	return nil
}

// view runs fn, which reads r, in a read-only transaction.
func (x *rawIndex) view(ctx context.Context, r entryRange, fn func(*skiff.Tx) error) error {
	if r.err != nil {
		return r.err
	}
	db := x.db
	if !x.usesHolders(r) {
		db = hooks.BeforeScan(db.Extension(keyspace.IndexExtension), r.keysIn(x.id), r.limit, r.reverse, false)
	}

	err := indexHooks.View(db, ctx, fn)
	if errors.Is(err, errIndexAbsent) { // a stale replica may not have the index yet
		return indexHooks.View(db.WithConsistency(skiff.LinearizableReads), ctx, fn)
	}
	return err
}

// usesHolders reports whether the holders of a unique key replace a scan of r.
func (x *rawIndex) usesHolders(r entryRange) bool { return x.unique && r.onlyKey != nil }

// tracking says whether a transaction conflicts with the writes of unindexed rows.
type tracking bool

const (
	trackUnindexed tracking = true
	// ignoreUnindexed is for the check of a unique key. A concurrent write without the index then counts
	// as the later one. As a conflict, an older program's writes would starve those of a newer one.
	ignoreUnindexed tracking = false
)

// untracked returns how many of count keys stay out of the read set.
func (t tracking) untracked(count int) int {
	if t == trackUnindexed {
		return 0
	}
	return count
}

// indexState is what a snapshot says about an index, apart from its entries.
type indexState struct {
	unindexed        uint64 // the number of unindexed rows
	unindexedVersion uint64 // changes with each write of such a row
	holders          []indexing.Holders
}

// readState checks that the snapshot has the complete index. The same request reads the holders of
// uniqueKeys, and the values of entries.
func (x *rawIndex) readState(tx *skiff.Tx, t tracking, uniqueKeys []string, entries []entry) (s indexState, _ error) {
	records := make([][]byte, 0, 2+len(uniqueKeys))
	records = append(records, x.id.Key(indexing.KindDefinition, ""), x.id.Key(indexing.KindUnindexedCount, ""))
	for _, key := range uniqueKeys {
		records = append(records, x.id.Key(indexing.KindHolders, key))
	}
	found, err := indexHooks.ReadSnapshot(tx, records, x.unreadRows(entries), t.untracked(2))
	if err != nil {
		return s, err
	}

	definition := indexing.DecodeDefinition(found[0].Value)
	complete := definition.State == indexing.Ready || definition.State == indexing.Checking
	if !complete || definition.ID != x.definitionID.Load() {
		return s, x.rejection(errIndexAbsent)
	}

	s.unindexed, _ = binary.Uvarint(found[1].Value)
	s.unindexedVersion = found[1].Version
	for _, f := range found[2:len(records)] {
		s.holders = append(s.holders, indexing.DecodeHolders(f.Value))
	}
	return s, x.setValues(entries, found[len(records):])
}

func recordsIn(tx *skiff.Tx) *skiff.Tx { return tx.Extension(keyspace.IndexExtension) }

// entries returns the entries in a range, in its direction, as the transaction sees them now.
func (x *rawIndex) entries(tx *skiff.Tx, r entryRange) iter.Seq2[entry, error] {
	return func(yield func(entry, error) bool) {
		if r.err != nil {
			yield(entry{}, r.err)
			return
		}

		stored := x.newCursor(tx, r)
		defer stored.release()
		chunk, computed, err := x.firstEntries(stored)
		for ; err == nil && len(chunk) > 0; chunk, err = stored.take(r.chunkSize()) {
			for _, e := range chunk {
				for ; len(computed) > 0 && (compareEntries(computed[0], e) < 0) != r.reverse; computed = computed[1:] {
					if !yield(computed[0], nil) {
						return
					}
				}
				if !yield(e, nil) {
					return
				}
			}
		}
		if err != nil {
			yield(entry{}, err)
			return
		}

		for _, e := range computed {
			if !yield(e, nil) {
				return
			}
		}
	}
}

// firstEntries returns the first stored entries of a cursor's range, and all computed ones, both in its
// direction. It makes the cursor skip the rows that the transaction has written.
func (x *rawIndex) firstEntries(c *cursor) (stored, computed []entry, err error) {
	own, isOwn, err := x.ownEntries(c.tx, c.r)
	if err != nil {
		return nil, nil, err
	}
	c.skips = isOwn

	stored, state, err := x.firstStored(c)
	if err != nil {
		return nil, nil, err
	}

	unindexed, err := x.unindexedRows(c.tx, state, c.r.has)
	if err != nil {
		return nil, nil, err
	}
	for _, r := range unindexed.failed {
		if !isOwn(r.row) {
			return nil, nil, r.err
		}
	}

	computed = slices.DeleteFunc(slices.Clone(unindexed.in(c.r)), func(e entry) bool { return isOwn(e.row) })
	computed = append(computed, own...)
	slices.SortFunc(computed, compareEntries)
	if c.r.reverse {
		slices.Reverse(computed)
	}
	return stored, computed, nil
}

// firstStored returns the first entries of a cursor, and the index's state. Together with the values of
// these rows, that takes a client two round trips.
func (x *rawIndex) firstStored(c *cursor) (entries []entry, state indexState, err error) {
	if x.usesHolders(c.r) {
		if state, err = x.readState(c.tx, trackUnindexed, c.r.onlyKey, nil); err != nil {
			return nil, state, err
		}
		entries, err = c.takeFromHolders(state.holders[0], c.r.chunkSize())
		return entries, state, err
	}

	if entries, err = c.take(c.r.chunkSize()); err != nil {
		return nil, state, err
	}
	wanted := entries[:min(len(entries), c.r.firstRows())]
	if !c.r.withValues {
		wanted = nil
	}
	state, err = x.readState(c.tx, trackUnindexed, nil, wanted)
	return entries, state, err
}

// entriesWithValues is entries, and also reads the rows, many at a time.
func (x *rawIndex) entriesWithValues(tx *skiff.Tx, r entryRange) iter.Seq2[entry, error] {
	r.withValues = true
	return func(yield func(entry, error) bool) {
		var chunk []entry
		chunkSize, remaining := r.firstRows(), r.limit
		flush := func() (more bool) {
			if err := x.readValues(tx, chunk); err != nil {
				yield(entry{}, err)
				return false
			}

			size := 0
			for _, e := range chunk {
				size += len(e.value)
				if !yield(e, nil) {
					return false
				}
			}

			chunkSize = min(r.chunkSize(), rowsPerNextRead(len(chunk), size))
			remaining -= len(chunk)
			if remaining > 0 { // a row beyond the limit would join the read set
				chunkSize = min(chunkSize, remaining)
			}

			clear(chunk) // frees the values
			chunk = chunk[:0]
			return true
		}

		for e, err := range x.entries(tx, r) {
			if err != nil {
				yield(entry{}, err)
				return
			}
			chunk = append(chunk, e)
			if len(chunk) == chunkSize && !flush() {
				return
			}
		}
		flush()
	}
}

// readValues sets the values that entries lack, from the snapshot.
func (x *rawIndex) readValues(tx *skiff.Tx, entries []entry) error {
	found, err := indexHooks.ReadSnapshot(tx, nil, x.unreadRows(entries), 0)
	if err != nil {
		return err
	}
	return x.setValues(entries, found)
}

// unreadRows returns the row keys of the entries that lack a value.
func (x *rawIndex) unreadRows(entries []entry) (keys [][]byte) {
	for _, e := range entries {
		if e.value == nil {
			keys = append(keys, []byte(x.id.Prefix+e.row))
		}
	}
	return keys
}

// setValues gives entries the values that were found for their unreadRows.
func (x *rawIndex) setValues(entries []entry, found []txn.Versioned) error {
	for i := range entries {
		if entries[i].value != nil {
			continue
		}
		if found[0].Version == 0 {
			return x.rejection(fmt.Errorf("it has an entry of the absent row %.200q; drop it, and open it again",
				x.id.Prefix+entries[i].row))
		}
		entries[i].value, found = found[0].Value, found[1:]
	}
	return nil
}
